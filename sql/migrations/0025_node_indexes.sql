-- migrate:up
--
-- Find the writes to a node, whatever identity they used. Bodies and plan lines are canonical JSON, so text functions
-- are enough, and unlike a cast they cannot fail. "like" keeps other queries from choosing these indexes (ADR 0009).

set local role ledger_owner;

create index event_of_node on ledger.event (left(split_part(split_part(body, '"node_id":"', 2), '"', 1), 200))
    where kind like 'operation.applied';

-- An update that failed, or whose outcome is unknown, has its node id only in the plan.
create index plan_operation_of_node on ledger.plan_operation (left(split_part(line, '"', 8), 200))
    where line like '{"action":"update","destination\_id":"%';
