-- Version 3 adds the result store. Like version 2, it changes no row and waits for no transaction of a caller.

-- The last state of a task. A row without a state announces a task that a workflow has yet to send.
CREATE TABLE @schema@.result (
    id text COLLATE "C" PRIMARY KEY,
    stored_at timestamptz NOT NULL,
    expires_at timestamptz,
    sent_at timestamptz,
    started_at timestamptz,
    state text COLLATE "C",
    queue text COLLATE "C",
    -- JSON for the view `task`, and Celery's dict in the format of result_serializer. The type jsonb would refuse some values.
    details bytea NOT NULL,
    meta bytea NOT NULL,
    -- The message of a task that has failed, as `enqueue` takes it.
    facts jsonb,
    envelope bytea,
    body bytea
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_limit = 2000, toast.autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX result_expiry ON @schema@.result (expires_at) WHERE expires_at IS NOT NULL;
CREATE INDEX result_failed ON @schema@.result (stored_at) WHERE envelope IS NOT NULL;

CREATE TABLE @schema@.saved_group (
    id text COLLATE "C" PRIMARY KEY,
    expires_at timestamptz,
    meta bytea NOT NULL
);
CREATE INDEX saved_group_expiry ON @schema@.saved_group (expires_at) WHERE expires_at IS NOT NULL;

-- `results/chords.sql` describes it.
CREATE TABLE @schema@.chord (
    id text COLLATE "C" PRIMARY KEY,
    expires_at timestamptz NOT NULL,
    size integer,
    added integer NOT NULL DEFAULT 0,
    ended integer NOT NULL DEFAULT 0,
    is_done boolean NOT NULL DEFAULT false,
    last_part text COLLATE "C"
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX chord_expiry ON @schema@.chord (expires_at);

CREATE TABLE @schema@.chord_part (
    chord text COLLATE "C",
    id text COLLATE "C",
    place bigint,
    meta bytea NOT NULL,
    PRIMARY KEY (chord, id)
) WITH (autovacuum_vacuum_scale_factor = 0.05, toast.autovacuum_vacuum_scale_factor = 0.05);

-- A task that a worker runs. It names the worker's process, which outlasts its owners.
CREATE TABLE @schema@.run (
    id bigint PRIMARY KEY,
    sent_at timestamptz,
    started_at timestamptz NOT NULL,
    -- Its message is acknowledged, so it is lost with its worker.
    is_early boolean NOT NULL,
    task_id text COLLATE "C" NOT NULL,
    queue text COLLATE "C" NOT NULL,
    process text,
    details bytea NOT NULL
) WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, vacuum_index_cleanup = on);
CREATE INDEX run_task ON @schema@.run (task_id);

-- `broker/ends.sql` describes it.
CREATE TABLE @schema@.receipt (
    id bigint PRIMARY KEY,
    expires_at timestamptz NOT NULL,
    has_failed boolean NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX receipt_expiry ON @schema@.receipt (expires_at);

-- The results for which callers listen, each with the caller's process in the server.
CREATE UNLOGGED TABLE @schema@.awaited (
    id text COLLATE "C",
    listener integer,
    expires_at timestamptz NOT NULL,
    PRIMARY KEY (id, listener)
) WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, vacuum_index_cleanup = on);
CREATE INDEX awaited_expiry ON @schema@.awaited (expires_at);

-- A state that was not final, for a minute after another has replaced it. A caller's polls would miss it.
CREATE UNLOGGED TABLE @schema@.replaced_state (
    id text COLLATE "C",
    stored_at timestamptz,
    expires_at timestamptz NOT NULL,
    meta bytea NOT NULL,
    PRIMARY KEY (id, stored_at)
) WITH (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, vacuum_index_cleanup = on);
CREATE INDEX replaced_state_expiry ON @schema@.replaced_state (expires_at);

-- The rest changes the limit store, so it waits for the exchange that is under way.
PERFORM pg_advisory_xact_lock('@schema@.limit_clock'::regclass::oid::integer, 0);
DROP ROUTINE IF EXISTS @schema@.delete_expired, @schema@.enqueue, @schema@.limit_lock_rows;

-- `limits/rows.sql` describes what an offer and a message keep of their row, and `limits/unique.sql` the snapshots.
ALTER TYPE @schema@.limit_offer
    ADD ATTRIBUTE schema text, ADD ATTRIBUTE row_id bigint, ADD ATTRIBUTE task_key text COLLATE "C", ADD ATTRIBUTE stamps text[] COLLATE "C",
    ADD ATTRIBUTE sent float8, ADD ATTRIBUTE xid xid8, ADD ATTRIBUTE due float8;
ALTER TABLE @schema@.limit_message ADD schema text, ADD row_id bigint, ADD task_key text COLLATE "C", ADD stamps text[] COLLATE "C";
ALTER TABLE @schema@.limit_entry ADD snapshot pg_snapshot;
ALTER TABLE @schema@.limit_memo ADD started float8, ADD snapshot pg_snapshot;

-- `broker/revokes.sql` describes it. The id keeps two transactions that revoke one key from waiting for each other.
CREATE TABLE @schema@.pending_revoke (
    key text COLLATE "C",
    id bigint,
    facts jsonb NOT NULL,
    note bytea NOT NULL,
    request bytea NOT NULL,
    PRIMARY KEY (key, id)
) WITH (autovacuum_vacuum_threshold = 200, vacuum_index_cleanup = on);

-- The id of a task may be too long for a tree.
CREATE INDEX limit_entry_task ON @schema@.limit_entry USING hash (task_id);
