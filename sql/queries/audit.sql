-- name: unguarded_tables
-- Tables whose append-only protection was altered. Each needs two unconditional ENABLE ALWAYS triggers that call the
-- right function: before update or delete of a row (type 27) and before truncate (34). Any disabled trigger counts too,
-- since DISABLE TRIGGER ALL also turns off foreign keys.
select t.name
from (values
    ('plan_claims', 'refuse_change'), ('coverage_pool', 'refuse_change'), ('plan_coverage_range', 'refuse_change'),
    ('event', 'refuse_change'), ('binding', 'refuse_binding_change'), ('inbox', 'refuse_command_change'),
    ('intake_refusal', 'refuse_change'), ('plan', 'refuse_change'), ('plan_seal', 'refuse_change'),
    ('plan_operation', 'refuse_change'), ('plan_coverage', 'refuse_change'), ('artifact', 'refuse_change'),
    ('detail', 'refuse_change'), ('relay', 'refuse_relay_change'), ('api_token', 'refuse_token_change')
) as t (name, guard)
where (select count(*) from pg_trigger g join pg_proc f on f.oid = g.tgfoid
       where g.tgrelid = to_regclass('ledger.' || t.name) and g.tgenabled = 'A'
         and g.tgqual is null and cardinality(g.tgattr::int2[]) = 0 and f.pronamespace = to_regnamespace('ledger')
         and ((g.tgname = 'refuse_row_change' and g.tgtype = 27 and f.proname = t.guard)
              or (g.tgname = 'refuse_truncate' and g.tgtype = 34 and f.proname = 'refuse_change'))) <> 2
union
select t.relname from pg_trigger g join pg_class t on t.oid = g.tgrelid
where t.relnamespace = to_regnamespace('ledger') and g.tgenabled not in ('O', 'A')
union
-- Additions that can alter or hide rows: extra triggers, rules, row security and inheritance.
select t.relname from pg_trigger g join pg_class t on t.oid = g.tgrelid
where t.relnamespace = to_regnamespace('ledger') and not g.tgisinternal
  and g.tgname not in ('refuse_row_change', 'refuse_truncate')
union
select t.relname from pg_class t
where t.relnamespace = to_regnamespace('ledger') and t.relkind in ('r', 'p', 'v', 'm', 'f')
  and (t.relkind <> 'r' or t.relrowsecurity or t.relforcerowsecurity
       or exists (select from pg_rewrite w where w.ev_class = t.oid)
       or exists (select from pg_policy p where p.polrelid = t.oid)
       or exists (select from pg_inherits h where t.oid in (h.inhrelid, h.inhparent)))
union
-- Missing or unvalidated foreign keys.
select k.name
from (values
    ('artifact', 'FOREIGN KEY (binding_id) REFERENCES ledger.binding(id)'),
    ('artifact', 'FOREIGN KEY (plan_checksum) REFERENCES ledger.plan(checksum)'),
    ('inbox', 'FOREIGN KEY (binding_id) REFERENCES ledger.binding(id)'),
    ('plan', 'FOREIGN KEY (checksum) REFERENCES ledger.plan_seal(checksum) DEFERRABLE INITIALLY DEFERRED'),
    ('plan_seal', 'FOREIGN KEY (checksum) REFERENCES ledger.plan(checksum)'),
    ('projection_cursor', 'FOREIGN KEY (binding_id) REFERENCES ledger.binding(id)'),
    ('relay', 'FOREIGN KEY (binding_id) REFERENCES ledger.binding(id)')
) as k (name, definition)
where not exists (
    select from pg_constraint c
    where c.conrelid = to_regclass('ledger.' || k.name) and c.contype = 'f' and c.convalidated
      and pg_get_constraintdef(c.oid) = k.definition)
order by 1;

-- name: orphaned_rows
-- Rows of unregistered bindings, which per-binding verification would miss. Uses one index lookup per binding ID.
with recursive
    event_binding (id) as (
        (select binding_id from ledger.event order by binding_id limit 1)
        union all
        select (select e.binding_id from ledger.event e where e.binding_id > o.id order by e.binding_id limit 1)
        from event_binding o where o.id is not null),
    inbox_binding (id) as (
        (select binding_id from ledger.inbox order by binding_id limit 1)
        union all
        select (select i.binding_id from ledger.inbox i where i.binding_id > o.id order by i.binding_id limit 1)
        from inbox_binding o where o.id is not null)
select 'event' as name, id from event_binding where id is not null and id not in (select b.id from ledger.binding b)
union all
select 'inbox', id from inbox_binding where id is not null and id not in (select b.id from ledger.binding b)
order by name, id;

-- name: missing_keys
-- Unique keys without a valid index. Indexes are matched by definition, not by name.
select k.name, k.columns
from (values
    ('event', '(binding_id, "position")'),
    ('event', '(event_id)'),
    ('event', '(binding_id, run_id) WHERE (kind = ''plan.committed''::text)'),
    ('event', '(binding_id, writer_epoch) WHERE (kind = ''writer.opened''::text)'),
    ('event', '(binding_id, run_id, operation_id, attempt) WHERE (kind = ANY ('
         || 'ARRAY[''operation.applied''::text, ''operation.skipped''::text, ''operation.failed''::text, ''operation.unknown''::text]))'),
    ('event', '(binding_id, run_id, operation_id) WHERE (kind = ANY ('
         || 'ARRAY[''operation.applied''::text, ''operation.skipped''::text]))'),
    ('event_kind', '(kind)'),
    ('binding', '(id)'),
    ('binding', '(url, branch)'),
    ('inbox', '(binding_id, inbox_id)'),
    ('inbox', '(binding_id, commit_id)'),
    ('inbox', '(binding_id, command_id)'),
    ('inbox', '(binding_id, run_id) WHERE (kind = ''commit''::text)'),
    ('inbox', '(binding_id, run_id, kind) WHERE (state = ''open''::text)'),
    ('intake_refusal', '(topic, partition, "offset", digest)'),
    ('plan', '(checksum)'),
    ('plan_claims', '(plan_checksum, ordinal)'),
    ('plan_seal', '(checksum)'),
    ('plan_operation', '(plan_checksum, ordinal)'),
    ('plan_coverage', '(plan_checksum, ordinal)'),
    ('plan_coverage_range', '(plan_checksum, tier)'),
    ('coverage_pool', '(id)'),
    ('artifact', '(binding_id, run_id)'),
    ('detail', '(sha256)'),
    ('relay', '(binding_id, topic)'),
    ('projection_cursor', '(projection, version, slot, binding_id)'),
    ('projection_document', '(projection, version, slot, binding_id, subject, item)'),
    ('schedule', '(name)'),
    ('last_pass', '(source, url, branch)'),
    ('receiver', '(name)'),
    ('api_token', '(token_id)'),
    ('api_token', '(digest)'),
    ('api_token', '(name, ((role = ''approver''::text))) WHERE (revoked_at IS NULL)'),
    ('worker', '(worker_id)'),
    ('schema_migration', '(version)')
) as k (name, columns)
where not exists (
    select from pg_index i join pg_class t on t.oid = i.indrelid join pg_namespace n on n.oid = t.relnamespace
    where n.nspname = 'ledger' and t.relname = k.name and i.indisunique and i.indisvalid and i.indisready
      and split_part(pg_get_indexdef(i.indexrelid), ' USING btree ', 2) = k.columns)
order by k.name, k.columns;

-- name: count_events
-- The number of rows at positions ($2, $3], including duplicates.
select count(*) from ledger.event where binding_id = $1 and position > $2 and position <= $3;

-- name: count_misplaced_events
-- The number of rows with an invalid position. Two subqueries instead of "or" let both use the primary key.
select (select count(*) from ledger.event where binding_id = $1 and position <= 0)
     + (select count(*) from ledger.event where binding_id = $1 and position is null);

-- name: count_live_documents
-- The number of live documents of a projection.
select count(*) from ledger.projection_document
where projection = $1 and version = $2 and slot = 'live' and binding_id = $3;

-- name: plan_rows
-- The numbers of operation and coverage rows, and of rows whose ordinal differs from their rank. Pagination alone would
-- miss a renumbered row, or a duplicate at a page boundary. Pooled lines may move a coverage row past its rank.
select o.stored as operations, o.misplaced as operations_misplaced,
       (select coalesce(sum(octet_length(lines) - octet_length(replace(lines, E'\n', ''))), 0)
        from ledger.plan_claims where plan_checksum = $1) as claims,
       (c.stored + p.pooled)::bigint as coverage, c.misplaced as coverage_misplaced
from (select count(*) as stored, count(*) filter (where r.ordinal is distinct from r.row_number) as misplaced
      from (select ordinal, row_number() over (order by ordinal) - 1 as row_number
            from ledger.plan_operation where plan_checksum = $1) r) o
cross join (select coalesce(sum(upper(s.span) - lower(s.span)), 0) as pooled
            from ledger.plan_coverage_range r cross join unnest(r.ids) as s (span) where r.plan_checksum = $1) p
cross join lateral (
    select count(*) as stored,
           count(*) filter (where (r.ordinal > r.previous and r.ordinal <= r.row_number + p.pooled) is not true) as misplaced
    from (select ordinal, row_number() over w - 1 as row_number, lag(ordinal, 1, -1::bigint) over w as previous
          from ledger.plan_coverage where plan_checksum = $1 window w as (order by ordinal)) r) c;

-- name: audited_commands
-- Commands after inbox ID $2, each with its run's lifecycle events up to the next resume. This needs one snapshot,
-- because a writer closes a command in the transaction that ends the run. Bodies are read only where the audit needs
-- them.
select i.inbox_id, i.row_number, i.kind, i.run_id, i.state, i.position, c.position as committed_at,
       case when i.kind = 'resume' or b.kind = 'operation.unknown' then
           (select o.body from ledger.inbox o where o.binding_id = $1 and o.inbox_id = i.inbox_id limit 1) end as body,
       f.kind as first_kind, case i.kind when 'resume' then f.body end as first_body, l.kind as end_kind,
       case b.kind when 'operation.unknown' then b.body end as unknown_body
from (select o.inbox_id, o.kind, o.run_id, o.state, o.position,
             row_number() over (order by o.inbox_id) as row_number,
             min(o.position) filter (where o.kind = 'resume') over (
                 partition by o.run_id order by o.inbox_id rows between 1 following and unbounded following) as until
      from ledger.inbox o where o.binding_id = $1) i
left join lateral (
    select e.position from ledger.event e
    where e.binding_id = $1 and e.run_id = i.run_id and e.kind = 'plan.committed' limit 1) c on true
left join lateral (
    select e.kind, e.body from ledger.event e
    where e.binding_id = $1 and e.run_id between i.run_id and i.run_id and e.position > i.position
      and (i.until is null or e.position <= i.until)
      and e.kind in ('plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied', 'run.failed',
                     'run.interrupted')
    order by e.run_id, e.position limit 1) f on true
left join lateral (
    select e.kind, e.position from ledger.event e
    where e.binding_id = $1 and e.run_id between i.run_id and i.run_id and e.position > i.position
      and (i.until is null or e.position <= i.until)
      and e.kind in ('plan.refused', 'run.stopped', 'run.applied', 'run.failed', 'run.interrupted',
                     'approval.requested', 'plan.superseded')
    order by e.run_id desc, e.position desc limit 1) l on true
left join lateral (
    select e.kind, e.body from ledger.event e
    where e.binding_id = $1 and e.position = l.position - 1 limit 1) b on true
where i.inbox_id > $2 order by i.inbox_id limit $3;

-- name: unmatched_events
-- Commits without an inbox row, and starts or refusals that follow the end of a run without a resume command. In an
-- intact ledger these are only the writer's automatic resumptions.
select e.position, e.kind, e.run_id, e.body
from ledger.event e
left join lateral (
    select p.position from ledger.event p
    where p.binding_id = $1 and p.run_id between e.run_id and e.run_id and p.position < e.position
      and p.kind in ('plan.refused', 'run.stopped', 'run.applied', 'run.failed', 'run.interrupted',
                     'approval.requested', 'plan.superseded')
    order by p.run_id desc, p.position desc limit 1) ended on true
where e.binding_id = $1
  and e.kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                 'run.failed', 'run.interrupted')
  and case e.kind
      when 'plan.committed' then not exists (
          select from ledger.inbox i where i.binding_id = $1 and i.run_id = e.run_id and i.kind = 'commit')
      when 'run.applied' then false when 'run.stopped' then false when 'run.failed' then false
      when 'run.interrupted' then false
      else ended.position is not null and not exists (
          select from ledger.inbox i where i.binding_id = $1 and i.run_id = e.run_id and i.kind = 'resume'
            and i.position >= ended.position and i.position < e.position)
      end
order by e.position;

-- name: recorded_at
-- The timestamp of one event.
select recorded_at from ledger.event where binding_id = $1 and position = $2;

-- name: outcomes_page
-- Events at positions ($2, $3], with the columns needed to reconstruct object state.
select position, kind, run_id, ordinal, recorded_at, body from ledger.event
where binding_id = $1 and position > $2 and position <= $3 order by position limit $4;

-- name: hashed_documents_page
-- One page of live documents, encoded for hashing: length-prefixed subject, item and text.
select int8send(octet_length(subject)) || textsend(subject) || int8send(octet_length(item)) || textsend(item)
    || int8send(octet_length(document)) || textsend(document)
from ledger.projection_document
where projection = $1 and version = $2 and slot = 'live' and binding_id = $3
  and ($4::text is null or (subject, item) > ($4, $5::text))
order by subject, item limit $6;
