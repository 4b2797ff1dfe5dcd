-- Each table has a primary key, because a publication of all tables refuses changes of others.

-- A client works with any schema whose oldest_client is not above its own version.
CREATE TABLE @schema@.version (
    number integer PRIMARY KEY,
    oldest_client integer NOT NULL
);

CREATE TABLE @schema@.exchange (
    name text COLLATE "C" PRIMARY KEY,
    kind text NOT NULL CHECK (kind IN ('direct', 'topic', 'fanout')),
    auto_delete boolean NOT NULL
);

CREATE TABLE @schema@.queue (
    name text COLLATE "C" PRIMARY KEY,
    -- It is not durable, and ends with its consumers. All but its tasks are transient messages.
    is_temporary boolean NOT NULL,
    auto_delete boolean NOT NULL,
    exclusive_to bigint,
    max_priority smallint NOT NULL,
    message_ttl interval,
    expires interval,
    -- When it is deleted, unless it gets a consumer.
    ends_at timestamptz
) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX queue_exclusive ON @schema@.queue (exclusive_to) WHERE exclusive_to IS NOT NULL;
CREATE INDEX queue_ending ON @schema@.queue (ends_at) WHERE ends_at IS NOT NULL;

CREATE TABLE @schema@.binding (
    exchange text COLLATE "C",
    routing_key text COLLATE "C",
    queue text COLLATE "C",
    -- The regular expression of a topic with wildcards.
    pattern text COLLATE "C",
    PRIMARY KEY (exchange, routing_key, queue)
) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX binding_queue ON @schema@.binding (queue);
CREATE INDEX binding_pattern ON @schema@.binding (exchange) WHERE pattern IS NOT NULL;

-- A connection that consumes. Its id is random, so no failover gives it to another.
CREATE TABLE @schema@.owner (
    id bigint PRIMARY KEY,
    renewed_at timestamptz NOT NULL,
    -- After this silence it has lapsed: it loses its consumers and temporary queues, and claims no more.
    lapses_after interval NOT NULL,
    -- After this one, its messages return to their queues.
    lost_after interval NOT NULL,
    has_lapsed boolean NOT NULL DEFAULT false,
    listens boolean NOT NULL,
    -- Another server may lack its last acknowledgements, and a pooler can hide the change.
    server_started_at timestamptz NOT NULL DEFAULT pg_postmaster_start_time(),
    -- Processes of one place can find out for certain that another has ended.
    place text COLLATE "C",
    process text
) WITH (fillfactor = 50);
CREATE INDEX owner_place ON @schema@.owner (place) WHERE place IS NOT NULL;

CREATE TABLE @schema@.consumer (
    queue text COLLATE "C",
    owner bigint,
    session bigint,
    is_exclusive boolean NOT NULL,
    PRIMARY KEY (queue, owner, session)
) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX consumer_owner ON @schema@.consumer (owner);

-- A message waits for its countdown (due_at), is ready, or is held (owner). It has no foreign key and no unique task id:
-- with either, a sender in an open transaction would block others.
CREATE TABLE @schema@.message (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    due_at timestamptz,
    owner bigint,
    priority smallint NOT NULL,
    is_redelivered boolean NOT NULL DEFAULT false,
    queue text COLLATE "C" NOT NULL,
    task_id text COLLATE "C",
    stamps text[] COLLATE "C",
    -- Headers that readers add to those of the envelope.
    added_headers jsonb,
    -- kombu's JSON with an empty body. The type jsonb would refuse some headers.
    envelope bytea NOT NULL,
    body bytea NOT NULL
) WITH (
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_cost_limit = 2000,
    vacuum_index_cleanup = on,
    toast.autovacuum_vacuum_threshold = 1000,
    toast.autovacuum_vacuum_scale_factor = 0.01,
    toast.autovacuum_vacuum_cost_limit = 2000
);
-- Compression would cost the server more than a short-lived message saves.
ALTER TABLE @schema@.message ALTER envelope SET STORAGE EXTERNAL, ALTER body SET STORAGE EXTERNAL;
CREATE INDEX message_ready ON @schema@.message (queue, priority DESC, id) WHERE owner IS NULL AND due_at IS NULL;
CREATE INDEX message_held ON @schema@.message (owner) WHERE owner IS NOT NULL;
-- Each of these names its first column, so that a query for another column cannot choose it.
CREATE INDEX message_waiting ON @schema@.message (queue, due_at) WHERE due_at IS NOT NULL AND queue IS NOT NULL;
CREATE INDEX message_waiting_task ON @schema@.message (task_id) WHERE due_at IS NOT NULL AND task_id IS NOT NULL;
CREATE INDEX message_waiting_stamps ON @schema@.message USING gin (stamps) WHERE due_at IS NOT NULL AND stamps IS NOT NULL;

-- Where claims begin for a while, if an old snapshot keeps many claimed rows at the head of a queue.
CREATE UNLOGGED TABLE @schema@.shortcut (
    queue text COLLATE "C",
    made_at timestamptz,
    lifetime interval NOT NULL,
    top_priority smallint NOT NULL,
    first_id bigint NOT NULL,
    PRIMARY KEY (queue, made_at)
);

-- Events, commands and replies. Their delivery deletes them, and so does a crash or a failover.
CREATE UNLOGGED TABLE @schema@.transient_message (
    queue text COLLATE "C",
    id bigint GENERATED ALWAYS AS IDENTITY,
    expires_at timestamptz NOT NULL,
    envelope bytea NOT NULL,
    body bytea NOT NULL,
    PRIMARY KEY (queue, id)
) WITH (
    autovacuum_vacuum_threshold = 200,
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_cost_limit = 2000,
    vacuum_index_cleanup = on
);
ALTER TABLE @schema@.transient_message ALTER envelope SET STORAGE EXTERNAL, ALTER body SET STORAGE EXTERNAL;
CREATE INDEX transient_message_expiry ON @schema@.transient_message (expires_at);

-- The key is the id of a task, or the header and the value of a stamp with a line break between them.
CREATE TABLE @schema@.revocation (
    key text COLLATE "C" PRIMARY KEY,
    expires_at timestamptz NOT NULL
);
CREATE INDEX revocation_expiry ON @schema@.revocation (expires_at);

-- The recent notifications. One row for each queue would slow down with every update while an old snapshot exists.
CREATE UNLOGGED TABLE @schema@.wakeup (
    queue text COLLATE "C",
    sent_at timestamptz,
    PRIMARY KEY (queue, sent_at)
) WITH (vacuum_index_cleanup = on);

-- One row. A crash or a failover removes it.
CREATE UNLOGGED TABLE @schema@.sweep (
    id boolean PRIMARY KEY DEFAULT true CHECK (id),
    created_at timestamptz NOT NULL,
    swept_at timestamptz NOT NULL,
    -- Since then, sweeps have followed each other closely, so the server has answered.
    watched_since timestamptz NOT NULL,
    -- The least time between two notifications for one queue.
    wakeup_pause interval NOT NULL,
    -- When what has expired was last deleted, and how long that took.
    cleaned_at timestamptz NOT NULL DEFAULT '-infinity',
    cleaning_took interval NOT NULL DEFAULT '0'
) WITH (fillfactor = 50);

CREATE TABLE @schema@.ledger (
    name text COLLATE "C" PRIMARY KEY,
    expires boolean NOT NULL,
    holder text,
    holder_until timestamptz NOT NULL,
    next text,
    next_until timestamptz NOT NULL
) WITH (fillfactor = 50);

-- The digests are those of key and text, which may be too long for an index.
CREATE TABLE @schema@.ledger_row (
    ledger text COLLATE "C",
    digest bytea,
    key bytea NOT NULL,
    value bytea NOT NULL,
    PRIMARY KEY (ledger, digest)
);

CREATE TABLE @schema@.ledger_note (
    ledger text COLLATE "C",
    digest bytea,
    millis bigint NOT NULL,
    text bytea NOT NULL,
    PRIMARY KEY (ledger, digest)
);

-- Counters that show a worker whether a failover has lost recent commits.
CREATE TABLE @schema@.stamp (
    name text COLLATE "C" PRIMARY KEY,
    number bigint NOT NULL,
    expires_at timestamptz NOT NULL
) WITH (fillfactor = 50);
