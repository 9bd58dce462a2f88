-- Say in one word why an operation failed. Only the rows of failures are written, so the projections can stay.
-- These are the rules of ledger/lifecycle/failure_causes.py.

alter table ledger.operation add column cause text;

update ledger.operation o
set cause = (
    select case
        when f.error in ('StaleDestinationIdError', 'PeerNotFoundError') then 'not_found'
        when f.error in ('LeaseExpiringError', 'WriterCancelledError', 'WriterDiedError') then 'writer_stopped'
        when f.error <> 'OutcomeUnknownError' then 'other'
        when f.http_status is null then 'no_response'
        when f.http_status = '401' then 'token_refused'
        when f.http_status = '403' then 'permission_denied'
        when f.http_status = '404' then 'branch_unavailable'
        when f.server_code = 'PERMISSION_DENIED' then 'permission_denied'
        when f.server_code in ('AUTHENTICATION_REQUIRED', 'TOKEN_EXPIRED') then 'token_refused'
        when f.server_code in ('ATTRIBUTE_REQUIRED', 'ATTRIBUTE_INVALID_TYPE', 'ATTRIBUTE_CONSTRAINT_VIOLATION')
            then 'invalid_value'
        when f.server_code = 'NODE_NOT_FOUND' then 'not_found'
        when f.server_code in ('BRANCH_NOT_FOUND', 'BRANCH_NEEDS_REBASE', 'BRANCH_ALREADY_MERGED')
            then 'branch_unavailable'
        when f.remedy = 'replan' then 'refused'
        else 'server_error'
    end
    from ledger.event e, jsonb_to_record(e.body::jsonb) f (error text, remedy text, http_status text, server_code text)
    where (e.binding_id, e.position) = (o.binding_id, o.position))
where o.outcome in ('failed', 'unknown');
