-- The queries read who is behind a run from two columns, which ledger/lifecycle/credits.py fills.
alter table ledger.run add column people text[], add column reasons text[];
update ledger.run
set people = array_remove(array[actor, approved_by, released_by], null),
    reasons = array_remove(array[reason, approval_reason], null);
alter table ledger.run alter column people set not null, alter column reasons set not null;
