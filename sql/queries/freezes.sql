-- name: freeze_binding
-- action: freeze the destination
-- Append destination.frozen with the body $2.
select ledger.freeze_binding($1, $2);

-- name: unfreeze_binding
-- action: unfreeze the destination
-- Append destination.unfrozen with the body $2, if the last destination.frozen is at position $3.
select ledger.unfreeze_binding($1, $2, $3);

-- name: freezes_of_binding
-- The events that stop all writes to a binding, oldest first.
select frozen_binding_id, url, branch, position, recorded_at, body from ledger.standing_freeze
where binding_id = $1 and stops_all_writes
order by frozen_binding_id, position;

-- name: is_destination_frozen
-- Whether a freeze stops all writes to the binding with URL $1 and branch $2.
select exists (
    select from ledger.binding destination
    where (destination.url, destination.branch) = ($1, $2) and exists @freezes_of_binding(destination.id));

-- name: freezes
-- The same for every binding that is itself frozen.
select f.frozen_binding_id, f.url, f.branch, f.position, f.recorded_at, f.body
from (select distinct binding_id from ledger.event where kind = 'destination.frozen') once_frozen
cross join lateral (select * from ledger.standing_freeze where binding_id = once_frozen.binding_id offset 0) f
where f.frozen_binding_id = f.binding_id
order by f.frozen_binding_id, f.position;

-- name: is_base_frozen
-- Whether a freeze of the default branch stops the branch-agnostic writes of binding $1.
select exists (select from ledger.standing_freeze where binding_id = $1 and not stops_all_writes offset 0);

-- name: last_unfrozen_at
-- When the last freeze of a binding ended.
select recorded_at from ledger.event where binding_id = $1 and kind = 'destination.unfrozen'
order by position desc limit 1;
