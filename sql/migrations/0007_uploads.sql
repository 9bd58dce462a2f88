-- Producers that reach the ledger only through its API (ADR 0050).

-- One row. A plan records this ID, and a ledger with another one refuses it. A standby or a restored backup has the same.
create table ledger.installation (
    ledger_id uuid not null default gen_random_uuid(),
    is_only_row boolean primary key default true check (is_only_row)
);
insert into ledger.installation default values;

-- The files of a plan, for whichever worker applies it. This is operational data: the writer verifies them like any
-- other files, and stores what an audit needs in ledger.plan.
create table ledger.upload (
    id bigint generated always as identity primary key,
    artifact_digest bytea not null check (length(artifact_digest) = 32),
    url text collate "C" not null,
    branch text collate "C" not null,
    run_id text collate "C" not null,
    artifact text collate "C" not null,
    uploaded_at timestamptz not null default clock_timestamp(),
    -- The path of each file in the run directory, and its zlib-compressed content. Empty if an object store has them.
    paths text[] not null,
    contents bytea[] not null,
    unique (artifact_digest, url, branch, artifact)
);
alter table ledger.upload alter column contents set storage external;

-- The commits that came with an upload. A Kafka message with this digest stands for `body`, which names the uploader.
create table ledger.upload_commit (
    digest bytea primary key check (length(digest) = 32),
    upload_id bigint not null references ledger.upload on delete cascade,
    token_id text collate "C",
    body text not null
);
create index upload_commit_upload on ledger.upload_commit (upload_id);

-- Store an upload. A repeat keeps the first files, and the first uploader of each commit.
create function ledger.store_upload(p_digest bytea, p_token_id text, p_body text, p_paths text[], p_contents bytea[])
returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_commit jsonb := p_body::jsonb;
    v_id bigint;
begin
    insert into ledger.upload (artifact_digest, url, branch, run_id, artifact, paths, contents)
    values (decode(v_commit ->> 'artifact_digest', 'hex'), v_commit #>> '{binding,url}', v_commit #>> '{binding,branch}',
            v_commit ->> 'run_id', v_commit ->> 'artifact', p_paths, p_contents)
    on conflict (artifact_digest, url, branch, artifact) do update set uploaded_at = clock_timestamp()
    returning id into v_id;
    insert into ledger.upload_commit (digest, upload_id, token_id, body) values (p_digest, v_id, p_token_id, p_body)
    on conflict (digest) do nothing;
end
$$;

-- Remove an upload, unless it was repeated after the caller found it expired.
create function ledger.remove_upload(p_id bigint, p_uploaded_at timestamptz) returns void
language sql security definer set search_path = pg_catalog, pg_temp as $$
    delete from ledger.upload where id = p_id and uploaded_at = p_uploaded_at;
$$;

revoke all on function ledger.store_upload, ledger.remove_upload from public;
