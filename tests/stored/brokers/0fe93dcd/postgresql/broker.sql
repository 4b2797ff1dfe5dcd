SELECT pg_catalog.set_config('search_path', '', false);
CREATE SCHEMA celeriac;
CREATE TYPE celeriac.limit_offer AS (
	delivery text COLLATE pg_catalog."C",
	id text COLLATE pg_catalog."C",
	is_redelivered boolean,
	task_id text COLLATE pg_catalog."C",
	source text COLLATE pg_catalog."C",
	lane text COLLATE pg_catalog."C",
	rate text COLLATE pg_catalog."C",
	"unique" text COLLATE pg_catalog."C",
	until_started boolean,
	period double precision,
	rank integer,
	expires_in double precision,
	age double precision,
	parent text COLLATE pg_catalog."C",
	overrides text COLLATE pg_catalog."C",
	follows text COLLATE pg_catalog."C"
);
CREATE FUNCTION celeriac.begin_sweep() RETURNS interval
    LANGUAGE plpgsql
    AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    last "celeriac".sweep;
    listeners integer;
BEGIN
    IF NOT pg_try_advisory_xact_lock('"celeriac".sweep'::regclass::oid::integer, 0) THEN
        RETURN NULL;
    END IF;
    SELECT * INTO last FROM "celeriac".sweep WHERE id;
    IF "celeriac".is_recent(last.swept_at, '1 s') THEN
        RETURN NULL;
    END IF;
    IF "celeriac".is_recent(last.swept_at, '5 s') IS NOT TRUE THEN
        last.watched_since := moment;
    END IF;
    SELECT count(*) INTO listeners FROM "celeriac".owner WHERE listens;
    INSERT INTO "celeriac".sweep
    VALUES (true, moment, moment, last.watched_since, interval '1 ms' * CASE listeners WHEN 0 THEN 100 ELSE greatest(listeners, 2) END)
    ON CONFLICT (id) DO UPDATE
    SET swept_at = excluded.swept_at, watched_since = excluded.watched_since, wakeup_pause = excluded.wakeup_pause;
    RETURN moment - last.watched_since;
END
$$;
CREATE PROCEDURE celeriac.bind(IN _queue text, IN _exchange text, IN _routing_key text, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_durable boolean;
    exchange_kind text;
BEGIN
    outcome := 'ok';
    IF EXISTS (SELECT FROM "celeriac".binding WHERE (exchange, routing_key, queue) = (_exchange, _routing_key, _queue)) THEN
        RETURN;
    END IF;
    is_durable := NOT EXISTS (SELECT FROM "celeriac".queue WHERE name = _queue AND is_temporary);
    CALL "celeriac".next_transaction(is_durable);
    PERFORM FROM "celeriac".queue WHERE name = _queue FOR UPDATE;
    IF NOT FOUND THEN
        outcome := 'no queue';
        RETURN;
    END IF;
    PERFORM FROM "celeriac".exchange WHERE name = _exchange AND auto_delete FOR UPDATE;
    SELECT kind INTO exchange_kind FROM "celeriac".exchange WHERE name = _exchange;
    IF NOT FOUND THEN
        outcome := 'no exchange';
        RETURN;
    END IF;
    INSERT INTO "celeriac".binding
    VALUES (_exchange, _routing_key, _queue, CASE WHEN exchange_kind = 'topic' THEN "celeriac".topic_pattern(_routing_key) END)
    ON CONFLICT DO NOTHING;
    -- A process that only purges declares such a queue too, which would get every broadcast for good.
    UPDATE "celeriac".queue SET ends_at = clock_timestamp() + interval '1 hour'
    WHERE name = _queue AND exchange_kind = 'fanout' AND auto_delete AND ends_at IS NULL
        AND NOT EXISTS (SELECT FROM "celeriac".consumer WHERE queue = _queue);
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.bindings() RETURNS TABLE(queue text, exchange text, routing_key text)
    LANGUAGE sql
    AS $$
    SELECT queue, exchange, routing_key FROM "celeriac".binding
$$;
CREATE FUNCTION celeriac.browse(_queue text, _countdowns boolean, _most integer) RETURNS TABLE(envelope bytea, body bytea)
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
    SELECT envelope, body FROM (
        SELECT *, sum(octet_length(envelope) + octet_length(body)) OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier
        FROM (
            (SELECT envelope, body FROM "celeriac".message WHERE _countdowns AND queue = _queue AND due_at > now()
                ORDER BY due_at LIMIT _most)
            UNION ALL (SELECT envelope, body FROM "celeriac".message WHERE NOT _countdowns AND queue = _queue AND due_at <= now()
                ORDER BY due_at LIMIT _most)
            UNION ALL (SELECT envelope, body FROM "celeriac".message
                WHERE NOT _countdowns AND queue = _queue AND owner IS NULL AND due_at IS NULL ORDER BY priority DESC, id LIMIT _most)
            LIMIT _most
        ) AS next
    ) AS sized WHERE coalesce(earlier, 0) < 8e6
$$;
CREATE PROCEDURE celeriac.commit_and_wake(IN _names text[])
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF cardinality(_names) > 0 THEN
        CALL "celeriac".next_transaction(false);
        PERFORM "celeriac".notify(_names);
    END IF;
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.commit_ledger(IN _name text, IN _token text, IN _key bytea, IN _value bytea, IN _exchange text, IN _routing_key text, IN _envelope bytea, IN _body bytea, IN _priority integer, IN _task_id text, IN _stamps text, IN _due double precision, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
DECLARE
    targets text[] := '{}';
BEGIN
    CALL "celeriac".sweep_if_due();
    CALL "celeriac".next_transaction(true);
    PERFORM FROM "celeriac".ledger WHERE name = _name AND holder = _token FOR UPDATE;
    IF NOT FOUND THEN
        outcome := 'lost';
        RETURN;
    END IF;
    IF _envelope IS NOT NULL THEN
        targets := "celeriac".send(_exchange, _routing_key, _envelope, _body, _priority, _task_id, _stamps, _due);
    END IF;
    outcome := CASE WHEN targets IS NULL THEN 'no exchange' ELSE 'ok' END;
    IF outcome = 'ok' AND _value IS NULL THEN
        DELETE FROM "celeriac".ledger_row WHERE (ledger, digest) = (_name, sha256(_key));
    ELSIF outcome = 'ok' THEN
        INSERT INTO "celeriac".ledger_row VALUES (_name, sha256(_key), _key, _value)
        ON CONFLICT (ledger, digest) DO UPDATE SET value = excluded.value;
    END IF;
    CALL "celeriac".commit_and_wake("celeriac".wakeup_names(targets));
END
$$;
CREATE FUNCTION celeriac.count_countdowns(_queue text, _most integer) RETURNS bigint
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
    SELECT count(*) FROM (SELECT FROM "celeriac".message WHERE queue = _queue AND due_at > now() LIMIT _most) AS counted
$$;
CREATE PROCEDURE celeriac.declare_exchange(IN _name text, IN _kind text, IN _auto_delete boolean, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    INSERT INTO "celeriac".exchange VALUES (_name, _kind, _auto_delete) ON CONFLICT DO NOTHING;
    outcome := CASE WHEN (SELECT kind FROM "celeriac".exchange WHERE name = _name) <> _kind THEN 'conflict' ELSE 'ok' END;
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.declare_queue(IN _name text, IN _durable boolean, IN _auto_delete boolean, IN _exclusive_to bigint, IN _max_priority integer, IN _message_ttl double precision, IN _expires double precision, IN _replaces boolean, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
DECLARE
    wanted "celeriac".queue;
    known "celeriac".queue;
BEGIN
    wanted.name := _name;
    wanted.is_temporary := NOT _durable AND (_auto_delete OR _exclusive_to IS NOT NULL);
    wanted.auto_delete := _auto_delete;
    wanted.exclusive_to := _exclusive_to;
    wanted.max_priority := least(greatest(_max_priority, 0), 255);
    -- A century is as good as any longer time, and does not overflow.
    wanted.message_ttl := make_interval(secs => CASE WHEN _message_ttl > 3e9 THEN 3e9 ELSE _message_ttl END);
    wanted.expires := make_interval(secs => CASE WHEN _expires > 3e9 THEN 3e9 ELSE _expires END);
    IF wanted.is_temporary AND _exclusive_to IS NULL THEN
        wanted.expires := coalesce(wanted.expires, interval '1 day');
    END IF;
    wanted.ends_at := clock_timestamp() + wanted.expires;
    CALL "celeriac".next_transaction(NOT wanted.is_temporary);
    IF _exclusive_to IS NOT NULL AND "celeriac".lock_owner(_exclusive_to) IS NULL THEN
        outcome := 'lapsed';
        RETURN;
    END IF;
    outcome := 'ok';
    SELECT * INTO known FROM "celeriac".queue WHERE name = _name;
    IF FOUND AND known.ends_at IS NULL AND known.exclusive_to IS NOT DISTINCT FROM _exclusive_to
        AND (NOT _replaces OR (known.auto_delete, known.max_priority, known.message_ttl, known.expires)
            IS NOT DISTINCT FROM (wanted.auto_delete, wanted.max_priority, wanted.message_ttl, wanted.expires))
    THEN
        RETURN;
    END IF;
    LOOP
        INSERT INTO "celeriac".queue VALUES (wanted.*) ON CONFLICT DO NOTHING;
        SELECT * INTO known FROM "celeriac".queue WHERE name = _name FOR UPDATE;
        EXIT WHEN FOUND;
    END LOOP;
    IF known.exclusive_to <> coalesce(_exclusive_to, 0) THEN
        outcome := 'exclusive';
        RETURN;
    END IF;
    IF NOT _replaces THEN
        wanted := known;
    END IF;
    UPDATE "celeriac".queue SET
        auto_delete = wanted.auto_delete, max_priority = wanted.max_priority, message_ttl = wanted.message_ttl,
        expires = wanted.expires,
        ends_at = CASE WHEN NOT EXISTS (SELECT FROM "celeriac".consumer WHERE queue = _name) THEN clock_timestamp()
            + coalesce(wanted.expires, CASE WHEN wanted.auto_delete AND "celeriac".is_broadcast(_name) THEN interval '1 hour' END) END
    WHERE name = _name;
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.delete_expired() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    ended text;
BEGIN
    IF NOT pg_try_advisory_xact_lock('"celeriac".sweep'::regclass::oid::integer, 1)
        OR (SELECT "celeriac".is_recent(cleaned_at, least(20 * cleaning_took, '30 s')) FROM "celeriac".sweep WHERE id)
    THEN
        RETURN;
    END IF;
    DELETE FROM "celeriac".transient_message WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "celeriac".transient_message WHERE expires_at <= moment LIMIT 50000 FOR UPDATE SKIP LOCKED));
    -- A reader that lags loses the oldest events or commands. Results have no time to live, and only end with their queue.
    IF pg_table_size('"celeriac".transient_message') > 64e6 THEN
        FOR ended IN SELECT name FROM "celeriac".queue WHERE is_temporary AND message_ttl IS NOT NULL LOOP
            DELETE FROM "celeriac".transient_message WHERE ctid = ANY (ARRAY(
                SELECT ctid FROM "celeriac".transient_message WHERE queue = ended AND id <= (
                    SELECT id FROM "celeriac".transient_message WHERE queue = ended ORDER BY id DESC OFFSET 50000 LIMIT 1
                ) LIMIT 50000 FOR UPDATE SKIP LOCKED));
        END LOOP;
    END IF;
    DELETE FROM "celeriac".revocation WHERE key = ANY (ARRAY(
        SELECT key FROM "celeriac".revocation WHERE expires_at <= moment LIMIT 50000 FOR UPDATE SKIP LOCKED));
    DELETE FROM "celeriac".wakeup WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "celeriac".wakeup WHERE NOT "celeriac".is_recent(sent_at, '1 s') FOR UPDATE SKIP LOCKED));
    DELETE FROM "celeriac".shortcut WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "celeriac".shortcut WHERE NOT "celeriac".is_recent(made_at, '1 min') FOR UPDATE SKIP LOCKED));
    DELETE FROM "celeriac".stamp WHERE name = ANY (ARRAY(
        SELECT name FROM "celeriac".stamp WHERE expires_at <= moment FOR UPDATE SKIP LOCKED));
    FOR ended IN SELECT name FROM "celeriac".ledger WHERE expires AND holder_until < moment - interval '1 hour' FOR UPDATE SKIP LOCKED LOOP
        DELETE FROM "celeriac".ledger_row WHERE ledger = ended;
        DELETE FROM "celeriac".ledger WHERE name = ended;
    END LOOP;
    UPDATE "celeriac".sweep SET cleaned_at = moment, cleaning_took = clock_timestamp() - moment WHERE id;
END
$$;
CREATE PROCEDURE celeriac.delete_queue(IN _name text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    PERFORM FROM "celeriac".queue WHERE name = _name FOR UPDATE;
    PERFORM "celeriac".drop_queue(_name, true);
END
$$;
CREATE FUNCTION celeriac.delete_some_messages(_queue text, _with_tasks boolean) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
    doomed bigint[];
    transient integer;
BEGIN
    doomed := ARRAY(SELECT id FROM "celeriac".message
        WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND (_with_tasks OR task_id IS NULL) LIMIT 10000 FOR UPDATE SKIP LOCKED);
    doomed := doomed || ARRAY(SELECT id FROM "celeriac".message WHERE _with_tasks AND queue = _queue AND due_at IS NOT NULL
        LIMIT 10000 - cardinality(doomed) FOR UPDATE SKIP LOCKED);
    DELETE FROM "celeriac".message WHERE id = ANY (doomed);
    DELETE FROM "celeriac".transient_message WHERE queue = _queue AND id = ANY (ARRAY(
        SELECT id FROM "celeriac".transient_message WHERE queue = _queue LIMIT 10000 - cardinality(doomed) FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS transient = ROW_COUNT;
    RETURN cardinality(doomed) + transient;
END
$$;
CREATE FUNCTION celeriac.drop_queue(_name text, _with_tasks boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    unused text[];
BEGIN
    DELETE FROM "celeriac".message WHERE id = ANY (ARRAY(
        SELECT id FROM "celeriac".message
        WHERE owner = ANY (ARRAY(SELECT owner FROM "celeriac".consumer WHERE queue = _name)) AND queue = _name
            AND (_with_tasks OR task_id IS NULL)
        FOR UPDATE SKIP LOCKED));
    DELETE FROM "celeriac".consumer WHERE queue = _name;
    IF "celeriac".delete_some_messages(_name, _with_tasks) = 10000 THEN
        UPDATE "celeriac".queue SET ends_at = clock_timestamp(), exclusive_to = NULL WHERE name = _name;
        RETURN;
    END IF;
    unused := ARRAY(SELECT name FROM "celeriac".exchange WHERE auto_delete
        AND name = ANY (ARRAY(SELECT exchange FROM "celeriac".binding WHERE queue = _name)) FOR UPDATE SKIP LOCKED);
    DELETE FROM "celeriac".binding WHERE queue = _name;
    DELETE FROM "celeriac".exchange WHERE name = ANY (unused) AND NOT EXISTS (SELECT FROM "celeriac".binding WHERE exchange = name);
    DELETE FROM "celeriac".queue WHERE name = _name;
END
$$;
CREATE FUNCTION celeriac.flagged(_headers jsonb) RETURNS jsonb
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT coalesce(_headers, '{}') || '{"celeriac_revoked": true}'
$$;
CREATE FUNCTION celeriac.has_countdown(_task_id text) RETURNS boolean
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
    SELECT EXISTS (SELECT FROM "celeriac".message WHERE task_id = _task_id AND due_at IS NOT NULL)
$$;
CREATE FUNCTION celeriac.has_exchange(_name text) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT EXISTS (SELECT FROM "celeriac".exchange WHERE name = _name)
$$;
CREATE FUNCTION celeriac.has_own_tasks(_queue text, _owner bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN NOT "celeriac".is_broadcast(_queue) AND (
        EXISTS (SELECT FROM "celeriac".message WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND task_id IS NOT NULL)
        OR EXISTS (SELECT FROM "celeriac".message WHERE queue = _queue AND due_at IS NOT NULL)
        OR EXISTS (SELECT FROM "celeriac".message WHERE owner = _owner AND queue = _queue AND task_id IS NOT NULL)
    );
END
$$;
CREATE TABLE celeriac.owner (
    id bigint NOT NULL,
    renewed_at timestamp with time zone NOT NULL,
    lapses_after interval NOT NULL,
    lost_after interval NOT NULL,
    has_lapsed boolean DEFAULT false NOT NULL,
    listens boolean NOT NULL,
    server_started_at timestamp with time zone DEFAULT pg_postmaster_start_time() NOT NULL,
    place text COLLATE pg_catalog."C",
    process text
)
WITH (fillfactor='50');
CREATE FUNCTION celeriac.has_to_lapse(_owner celeriac.owner, _watched interval) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT clock_timestamp() - _owner.renewed_at
        >= CASE WHEN _watched >= interval '3 s' THEN _owner.lapses_after ELSE greatest(_owner.lapses_after, interval '10 min') END
$$;
CREATE FUNCTION celeriac.is_at_work(_process integer) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT EXISTS (
        SELECT FROM pg_stat_activity
        WHERE state = 'active' AND wait_event_type IS DISTINCT FROM 'Client' AND coalesce(
            pid = _process,
            datname = current_database() AND starts_with(query, 'CALL "celeriac".') AND query_start < now() - interval '8 s'))
$$;
CREATE FUNCTION celeriac.is_broadcast(_queue text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM "celeriac".exchange
        WHERE name = ANY (ARRAY(SELECT exchange FROM "celeriac".binding WHERE queue = _queue)) AND kind = 'fanout');
END
$$;
CREATE FUNCTION celeriac.is_lost(_owner celeriac.owner, _watched interval) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT clock_timestamp() - _owner.renewed_at >= _owner.lost_after AND _watched >= least(_owner.lost_after / 4, interval '15 s')
$$;
CREATE FUNCTION celeriac.is_recent(_time timestamp with time zone, _span interval) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT _time BETWEEN clock_timestamp() - _span AND clock_timestamp()
$$;
CREATE FUNCTION celeriac.is_replicated() RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') NOT IN ('off', 'local')
$$;
CREATE FUNCTION celeriac.is_revoked(_task_id text, _stamps text[]) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- In this form, the time cannot choose the index.
    RETURN EXISTS (SELECT FROM "celeriac".revocation WHERE key = ANY (_stamps || _task_id) AND expires_at - now() > interval '0');
END
$$;
CREATE FUNCTION celeriac.lapse(_owner bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    used text;
BEGIN
    UPDATE "celeriac".owner SET has_lapsed = true, listens = false WHERE id = _owner;
    FOR used IN
        SELECT queue FROM "celeriac".consumer WHERE owner = _owner
        UNION SELECT name FROM "celeriac".queue WHERE exclusive_to = _owner
        ORDER BY 1
    LOOP
        PERFORM "celeriac".remove_consumer(_owner, NULL, used);
    END LOOP;
END
$$;
CREATE FUNCTION celeriac.last_id() RETURNS bigint
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    SELECT last_value FROM "celeriac".message_id_seq
$$;
CREATE FUNCTION celeriac.lasts(_until timestamp with time zone) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT _until BETWEEN clock_timestamp() AND clock_timestamp() + interval '10 s'
$$;
CREATE PROCEDURE celeriac.leave_ledger(IN _name text, IN _token text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(false);
    UPDATE "celeriac".ledger SET holder = nullif(holder, _token), next = nullif(next, _token)
    WHERE name = _name AND _token IN (holder, next);
END
$$;
CREATE PROCEDURE celeriac.leave_note(IN _ledger text, IN _text bytea, IN _millis bigint, IN _always boolean)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    IF NOT _always AND NOT EXISTS (SELECT FROM "celeriac".ledger_note WHERE ledger = _ledger)
        OR EXISTS (SELECT FROM "celeriac".ledger_note WHERE (ledger, digest) = (_ledger, sha256(_text)) AND millis >= _millis)
    THEN
        RETURN;
    END IF;
    INSERT INTO "celeriac".ledger_note AS known VALUES (_ledger, sha256(_text), _millis, _text)
    ON CONFLICT (ledger, digest) DO UPDATE SET millis = greatest(known.millis, excluded.millis);
    -- Counting is slow, so one note in 256 does it.
    IF get_byte(sha256(_text), 0) = 0 THEN
        DELETE FROM "celeriac".ledger_note WHERE ledger = _ledger AND digest = ANY (ARRAY(
            SELECT digest FROM "celeriac".ledger_note WHERE ledger = _ledger ORDER BY millis DESC OFFSET 50000));
    END IF;
END
$$;
CREATE FUNCTION celeriac.ledger_rows(_name text) RETURNS TABLE(key bytea, value bytea)
    LANGUAGE sql
    AS $$
    SELECT key, value FROM "celeriac".ledger_row WHERE ledger = _name
$$;
CREATE PROCEDURE celeriac.limit_adopt(IN _own text, IN _name text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    INSERT INTO "celeriac".limit_adoption VALUES (_own, _name, now() + make_interval(secs => 2592000))
    ON CONFLICT (own) DO UPDATE SET name = excluded.name, ends_at = excluded.ends_at;
    DELETE FROM "celeriac".limit_adoption WHERE own IN (SELECT own FROM "celeriac".limit_adoption WHERE ends_at < now() FOR UPDATE SKIP LOCKED);
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.limit_adopted(_own text) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT name FROM "celeriac".limit_adoption WHERE own = _own
$$;
CREATE TABLE celeriac.limit_clock (
    tick bigint NOT NULL,
    wall double precision,
    now double precision NOT NULL,
    lease double precision NOT NULL,
    dismissed double precision NOT NULL,
    clients integer NOT NULL,
    lost_at double precision
)
WITH (vacuum_index_cleanup='on');
CREATE FUNCTION celeriac.limit_advance(INOUT _clock celeriac.limit_clock) RETURNS celeriac.limit_clock
    LANGUAGE plpgsql
    AS $$
DECLARE
    wall float8 := date_part('epoch', clock_timestamp());
    step float8 := greatest(wall - _clock.wall, 0);
BEGIN
    _clock.tick := _clock.tick + 1;
    _clock.wall := wall;
    _clock.now := _clock.now + step;
    _clock.lease := _clock.lease + least(step, 2.5);
END
$$;
CREATE FUNCTION celeriac.limit_answer(_sender jsonb, _request jsonb, _messages bytea[], _is_held boolean[]) RETURNS jsonb
    LANGUAGE plpgsql
    AS $_$
DECLARE
    last "celeriac".limit_clock := (SELECT one FROM "celeriac".limit_clock AS one ORDER BY tick DESC LIMIT 1);
    clock "celeriac".limit_clock := "celeriac".limit_advance(last);
    client "celeriac".limit_client := (_sender ->> 'id', _sender ->> 'hostname', (_sender -> 'number')::bigint, clock.lease + 10);
    known "celeriac".limit_client := "celeriac".limit_find_client(client.id);
    own text[] := ARRAY(SELECT jsonb_array_elements_text(_request -> 'brokers'));
    is_complete boolean := _request -> 'is_complete';
    offered jsonb := jsonb_path_query_array(_request, '$.offers[*].source');
    want jsonb;
    wanted text[] := '{}';
    counts numeric[] := '{}';
    seized "celeriac".limit_entry;
    key text;
    brokers text[] := '{}';
    lost text[];
    verdicts jsonb[] := '{}';
    taken jsonb[];
BEGIN
    IF known.number >= client.number THEN
        RETURN NULL;
    END IF;
    clock := "celeriac".limit_renew(client, known, (_sender -> 'lease')::float8, clock);
    IF is_complete THEN
        brokers := "celeriac".limit_brokers(own);
    END IF;
    lost := "celeriac".limit_report_all(_request -> 'holds', is_complete, client, clock.now);
    PERFORM "celeriac".limit_note_retries(_request -> 'retries', client.id, (_request -> 'term')::bigint, clock.now);
    FOR want IN SELECT jsonb_array_elements(_request -> 'wants') LOOP
        key := "celeriac".limit_own_source(want ->> 'source', own);
        PERFORM "celeriac".limit_declare(
            key, (want #> '{rule, concurrency}')::bigint, (want #> '{rule, interval}')::bigint, offered @> (want -> 'source'),
            client.id, clock);
        IF (want -> 'count')::numeric > 0 THEN
            wanted := wanted || key;
            counts := counts || (want -> 'count')::numeric;
        END IF;
    END LOOP;
    PERFORM "celeriac".limit_note_service(
        wanted || "celeriac".limit_own_sources(_request -> 'serves', own), "celeriac".limit_own_sources(_request -> 'rests', own), clock);
    PERFORM "celeriac".limit_review(clock.now, floor(clock.now * 200) - floor(last.now * 200));
    IF offered <> '[]' THEN
        verdicts := "celeriac".limit_store_all(_request -> 'offers', _messages, _is_held, own, client.id, clock);
    END IF;
    taken := "celeriac".limit_take_due(wanted, counts, (_request -> 'room')::numeric, client, clock.now);
    FOR i IN 0 .. jsonb_array_length(_request -> 'seizes') - 1 LOOP
        SELECT * INTO seized FROM "celeriac".limit_entry WHERE id = _request -> 'seizes' ->> i;
        IF FOUND AND seized.permit IS NULL THEN
            taken := taken || "celeriac".limit_take(seized, client, cardinality(taken), clock.now);
        END IF;
    END LOOP;
    FOR i IN 0 .. jsonb_array_length(_request -> 'frees') - 1 LOOP
        PERFORM "celeriac".limit_free(_request -> 'frees' ->> i, clock.now);
    END LOOP;
    IF (_request -> 'leaves')::boolean THEN
        clock := "celeriac".limit_dismiss(client.id, clock);
    END IF;
    IF floor(clock.now) > floor(last.now) THEN
        PERFORM "celeriac".limit_forget(clock.now);
    END IF;
    UPDATE "celeriac".limit_clock
    SET (tick, wall, now, lease, dismissed, clients, lost_at) = ROW (clock.*) WHERE tick = last.tick;
    RETURN jsonb_build_object(
        'lost', lost, 'verdicts', verdicts, 'taken', taken, 'backlogs', "celeriac".limit_backlogs(clock.now), 'clients', clock.clients,
        'brokers', brokers, 'lost_at', clock.lost_at, 'lease', client.lease);
END
$_$;
CREATE TABLE celeriac.limit_entry (
    id text NOT NULL COLLATE pg_catalog."C",
    task_id text NOT NULL COLLATE pg_catalog."C",
    source text NOT NULL COLLATE pg_catalog."C",
    lane text NOT NULL COLLATE pg_catalog."C",
    home text COLLATE pg_catalog."C",
    place bigint NOT NULL,
    rate text NOT NULL COLLATE pg_catalog."C",
    unique_key text COLLATE pg_catalog."C",
    until_started boolean NOT NULL,
    period double precision,
    is_followed boolean DEFAULT false NOT NULL,
    expires double precision,
    since double precision NOT NULL,
    age double precision NOT NULL,
    bytes integer NOT NULL,
    is_redelivered boolean DEFAULT false NOT NULL,
    permit text COLLATE pg_catalog."C",
    worker text COLLATE pg_catalog."C",
    started double precision,
    charged double precision,
    charged_before double precision
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.01', vacuum_index_cleanup='on');
CREATE TABLE celeriac.limit_lane (
    name text NOT NULL COLLATE pg_catalog."C",
    waiting bigint NOT NULL,
    running bigint NOT NULL,
    still double precision NOT NULL,
    front text COLLATE pg_catalog."C",
    source text COLLATE pg_catalog."C",
    rate text COLLATE pg_catalog."C",
    turn bigint,
    review double precision,
    passed text COLLATE pg_catalog."C",
    passed_since double precision,
    passed_turn bigint,
    found_place bigint,
    found_at double precision
)
WITH (autovacuum_vacuum_scale_factor='0.01', vacuum_index_cleanup='on');
CREATE FUNCTION celeriac.limit_arrange(INOUT _lane celeriac.limit_lane, _head celeriac.limit_entry, _now double precision) RETURNS celeriac.limit_lane
    LANGUAGE plpgsql
    AS $$
DECLARE
    rule "celeriac".limit_source := (SELECT known FROM "celeriac".limit_source AS known WHERE name = _head.source);
    due float8 := "celeriac".limit_due(_head.source, _head.rate, _now);
    best_id text;
    best_due float8;
BEGIN
    IF _lane.passed IS DISTINCT FROM _head.id THEN
        _lane.passed := NULL;
        _lane.passed_since := NULL;
        _lane.passed_turn := NULL;
    END IF;
    -- A rule or a worker has changed.
    IF _lane.review = 0 THEN
        _lane.found_at := NULL;
    END IF;
    _lane.front := _head.id;
    _lane.review := 'infinity';
    IF rule.is_passed OR rule.concurrency = 0 OR rule.concurrency > _lane.running THEN
        -- Other lanes may take each start of its rate before it is due here.
        IF _now >= _lane.passed_since + 10 AND due <= _now + 1 THEN
            _lane.passed_since := _now + 1;
        END IF;
        IF due > _now AND coalesce(_lane.passed_since <= _now, true) THEN
            SELECT * INTO _lane.found_place, _lane.found_at, best_id, best_due
            FROM "celeriac".limit_search(_lane.name, _now, _lane.found_place, _lane.found_at);
        END IF;
        IF best_due < due THEN
            _lane.front := best_id;
            _lane.review := best_due + 1;
            _lane.passed := _head.id;
            _lane.passed_since := coalesce(_lane.passed_since, _now);
            _lane.passed_turn := coalesce(_lane.passed_turn, _lane.turn, nextval('"celeriac".limit_serial'));
            RETURN;
        ELSIF rule.microseconds > 0 THEN
            _lane.review := due + 1;
        END IF;
    END IF;
    _lane.turn := coalesce(_lane.passed_turn, _lane.turn);
END
$$;
CREATE TABLE celeriac.limit_source (
    name text NOT NULL COLLATE pg_catalog."C",
    concurrency bigint NOT NULL,
    microseconds bigint NOT NULL,
    owner text NOT NULL COLLATE pg_catalog."C",
    served double precision NOT NULL,
    wanted double precision NOT NULL,
    is_unserved boolean DEFAULT false NOT NULL,
    is_passed boolean DEFAULT false NOT NULL,
    broker text COLLATE pg_catalog."C",
    waiting bigint DEFAULT 0 NOT NULL,
    running bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='20', vacuum_index_cleanup='on');
CREATE FUNCTION celeriac.limit_backlog(_source celeriac.limit_source, _due_in double precision) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN jsonb_build_object(
        'source', _source.name, 'broker', _source.broker, 'is_unserved', _source.is_unserved, 'due_in', _due_in,
        'rule', jsonb_build_object('concurrency', _source.concurrency, 'interval', _source.microseconds),
        'waiting', _source.waiting, 'running', _source.running);
END
$$;
CREATE FUNCTION celeriac.limit_backlogs(_now double precision) RETURNS jsonb[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".limit_source;
    due float8;
    backlogs jsonb[] := '{}';
BEGIN
    FOR known IN SELECT * FROM "celeriac".limit_source ORDER BY name LOOP
        IF known.waiting + known.running = 0 THEN
            DELETE FROM "celeriac".limit_ready WHERE source = known.name;
            DELETE FROM "celeriac".limit_source WHERE name = known.name;
            CONTINUE;
        END IF;
        due := CASE WHEN known.waiting > 0 THEN ("celeriac".limit_next_lane(known.name, _now)).next_due END;
        backlogs := backlogs || "celeriac".limit_backlog(known, CASE WHEN due < _now THEN 0 ELSE due - _now END);
    END LOOP;
    RETURN backlogs;
END
$$;
CREATE FUNCTION celeriac.limit_brokers(_own text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    names text[] := ARRAY(SELECT name FROM "celeriac".limit_broker ORDER BY number);
BEGIN
    IF _own[1] IS NULL OR _own[1] = ANY (names) THEN
        RETURN names;
    END IF;
    INSERT INTO "celeriac".limit_broker VALUES (_own[1], nextval('"celeriac".limit_serial'));
    -- The first stays, because its unique keys have no suffix.
    DELETE FROM "celeriac".limit_broker WHERE name = ANY (names[2 : cardinality(names) + 1 - 100]);
    RETURN ARRAY(SELECT name FROM "celeriac".limit_broker ORDER BY number);
END
$$;
CREATE FUNCTION celeriac.limit_change(_sender jsonb, _request jsonb, _messages bytea[], OUT reply jsonb, OUT contents bytea[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET lock_timeout TO '0'
    AS $$
DECLARE
    -- First, so that whoever has the store's lock waits for nobody.
    is_held boolean[] := "celeriac".limit_lock_rows(_request -> 'offers');
BEGIN
    PERFORM pg_advisory_xact_lock('"celeriac".limit_clock'::regclass::oid::integer, 0);
    BEGIN
        reply := "celeriac".limit_answer(_sender, _request, _messages, is_held);
    EXCEPTION WHEN no_data_found OR integrity_constraint_violation THEN
        PERFORM "celeriac".limit_repair();
        reply := "celeriac".limit_answer(_sender, _request, _messages, is_held);
    END;
    IF is_held IS NOT NULL AND reply IS NOT NULL THEN
        PERFORM "celeriac".limit_delete_rows(_request -> 'offers', is_held, reply -> 'verdicts');
    END IF;
    contents := ARRAY(
        SELECT (SELECT content FROM "celeriac".limit_message WHERE entry = one #>> '{hold, entry}')
        FROM jsonb_array_elements(reply -> 'taken') AS one);
END
$$;
CREATE FUNCTION celeriac.limit_charge(_entry celeriac.limit_entry, _due double precision, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    pause float8 := (SELECT microseconds / 1e6::float8 FROM "celeriac".limit_source WHERE name = _entry.source);
    start float8 := greatest(_due, _now - 0.05, _entry.since);
BEGIN
    IF pause > 0 THEN
        UPDATE "celeriac".limit_entry
        SET charged = start, charged_before = (SELECT last FROM "celeriac".limit_start WHERE rate = _entry.rate AND seconds = pause)
        WHERE id = _entry.id;
        INSERT INTO "celeriac".limit_start VALUES (_entry.rate, pause, start, _now + pause + 60)
        ON CONFLICT (rate, seconds) DO UPDATE SET last = excluded.last, kept = excluded.kept;
    END IF;
END
$$;
CREATE FUNCTION celeriac.limit_declare(_name text, _concurrency bigint, _microseconds bigint, _is_offered boolean, _client text, _clock celeriac.limit_clock) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".limit_source;
BEGIN
    SELECT * INTO known FROM "celeriac".limit_source WHERE name = _name;
    IF NOT FOUND THEN
        IF _is_offered THEN
            INSERT INTO "celeriac".limit_source VALUES (_name, _concurrency, _microseconds, _client, _clock.lease, _clock.lease);
        END IF;
        RETURN;
    END IF;
    IF known.concurrency = _concurrency AND known.microseconds = _microseconds THEN
        RETURN;
    END IF;
    IF known.owner <> _client AND ("celeriac".limit_find_client(known.owner)).id IS NOT NULL THEN
        RETURN;
    END IF;
    UPDATE "celeriac".limit_source SET concurrency = _concurrency, microseconds = _microseconds, owner = _client WHERE name = _name;
    UPDATE "celeriac".limit_ready SET due = _clock.now WHERE source = _name;
    UPDATE "celeriac".limit_lane SET review = 0 WHERE review > 0;
    -- These lanes gain a turn, or lose theirs.
    PERFORM "celeriac".limit_place(changed, _clock.now) FROM unnest(ARRAY(
        SELECT name FROM "celeriac".limit_lane WHERE source = _name AND (turn IS NULL) = (_concurrency = 0 OR running < _concurrency)
    )) AS changed;
END
$$;
CREATE FUNCTION celeriac.limit_delete_rows(_offers jsonb, _is_held boolean[], _verdicts jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $_$
BEGIN
    EXECUTE format('DELETE FROM %I.message WHERE id = ANY ($1)', jsonb_path_query_first(_offers, '$[*].row') ->> 'schema')
    USING ARRAY(
        SELECT (_offers -> (i - 1) #> '{row, id}')::bigint FROM generate_subscripts(_is_held, 1) AS i
        WHERE _is_held[i] AND _verdicts -> (i - 1) = '"stored"');
END
$_$;
CREATE FUNCTION celeriac.limit_dismiss(_client text, INOUT _clock celeriac.limit_clock) RETURNS celeriac.limit_clock
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM "celeriac".limit_release(permit, 'requeued', _clock.now)
    FROM unnest(ARRAY(SELECT id FROM "celeriac".limit_permit WHERE client = _client)) AS permit;
    DELETE FROM "celeriac".limit_client WHERE id = _client;
    _clock.clients := _clock.clients - 1;
END
$$;
CREATE FUNCTION celeriac.limit_due(_source text, _rate text, _now double precision) RETURNS double precision
    LANGUAGE plpgsql
    AS $$
DECLARE
    pause bigint := (SELECT microseconds FROM "celeriac".limit_source WHERE name = _source AND NOT is_passed);
BEGIN
    RETURN CASE WHEN pause IS NULL THEN 'infinity' ELSE greatest("celeriac".limit_rate_due(_rate, pause), _now) END;
END
$$;
CREATE FUNCTION celeriac.limit_end_lock(_entry celeriac.limit_entry, _state text, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF _state = 'retried' THEN
        -- The worker that has received the retry may have been faster.
        UPDATE "celeriac".limit_lock SET entry = NULL, kept = coalesce(kept, _now + 600)
        WHERE key = _entry.unique_key AND entry = _entry.id;
        RETURN;
    END IF;
    IF _state = 'succeeded' AND (_entry.period IS NOT NULL OR _entry.is_followed) THEN
        INSERT INTO "celeriac".limit_memo VALUES (
            _entry.unique_key, _entry.task_id, coalesce(_entry.started + _entry.period, 0), _now + 60 + coalesce(_entry.period, 0)
        ) ON CONFLICT (key) DO UPDATE SET task_id = excluded.task_id, ends = excluded.ends, kept = excluded.kept;
    END IF;
    DELETE FROM "celeriac".limit_lock WHERE task_id = _entry.task_id AND coalesce(entry = _entry.id, true);
END
$$;
CREATE PROCEDURE celeriac.limit_exchange(IN _sender text, IN _request text, IN _messages bytea[], INOUT reply text DEFAULT NULL::text, INOUT contents bytea[] DEFAULT NULL::bytea[])
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    -- At a stricter level, its snapshot would be older than its lock.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL synchronous_commit = off;
    SELECT * INTO reply, contents FROM "celeriac".limit_change(_sender::jsonb, _request::jsonb, _messages);
    COMMIT;
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = local;
    END IF;
    PERFORM setval('"celeriac".limit_flush', 1);
    COMMIT;
END
$$;
CREATE TABLE celeriac.limit_client (
    id text NOT NULL COLLATE pg_catalog."C",
    hostname text NOT NULL,
    number bigint NOT NULL,
    lease double precision NOT NULL
)
WITH (vacuum_index_cleanup='on');
CREATE FUNCTION celeriac.limit_find_client(_id text) RETURNS celeriac.limit_client
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN (SELECT one FROM "celeriac".limit_client AS one WHERE id = _id ORDER BY number DESC LIMIT 1);
END
$$;
CREATE FUNCTION celeriac.limit_first_due(_lane text, _place bigint, _count integer, _now double precision) RETURNS celeriac.limit_entry
    LANGUAGE plpgsql
    AS $$
DECLARE
    one "celeriac".limit_entry;
BEGIN
    FOR one IN SELECT * FROM "celeriac".limit_entry WHERE lane = _lane AND permit IS NULL AND place >= _place ORDER BY place LIMIT _count LOOP
        IF "celeriac".limit_due(one.source, one.rate, _now) <= _now THEN
            RETURN one;
        END IF;
    END LOOP;
    RETURN NULL;
END
$$;
CREATE FUNCTION celeriac.limit_forget(_now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    most CONSTANT integer := 10000;
BEGIN
    DELETE FROM "celeriac".limit_known WHERE ctid = ANY (ARRAY(SELECT ctid FROM "celeriac".limit_known WHERE kept <= _now LIMIT most));
    DELETE FROM "celeriac".limit_start WHERE ctid = ANY (ARRAY(SELECT ctid FROM "celeriac".limit_start WHERE kept <= _now LIMIT most));
    DELETE FROM "celeriac".limit_memo WHERE ctid = ANY (ARRAY(SELECT ctid FROM "celeriac".limit_memo WHERE kept <= _now LIMIT most));
    DELETE FROM "celeriac".limit_retry WHERE ctid = ANY (ARRAY(SELECT ctid FROM "celeriac".limit_retry WHERE kept <= _now LIMIT most));
    DELETE FROM "celeriac".limit_lock WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM "celeriac".limit_lock WHERE entry IS NULL AND kept <= _now - 2592000 LIMIT most));
END
$$;
CREATE FUNCTION celeriac.limit_free(_key text, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM "celeriac".limit_lock WHERE key = _key;
    DELETE FROM "celeriac".limit_memo WHERE key = _key;
    UPDATE "celeriac".limit_entry SET unique_key = NULL WHERE unique_key = _key AND worker <> '';
    PERFORM "celeriac".limit_place(_key, _now);
END
$$;
CREATE TABLE celeriac.limit_permit (
    id text NOT NULL COLLATE pg_catalog."C",
    client text NOT NULL COLLATE pg_catalog."C",
    entry text NOT NULL COLLATE pg_catalog."C",
    lane text NOT NULL COLLATE pg_catalog."C"
)
WITH (vacuum_index_cleanup='on');
CREATE FUNCTION celeriac.limit_grant(_permit celeriac.limit_permit, _entry celeriac.limit_entry, _hostname text, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    added integer;
BEGIN
    INSERT INTO "celeriac".limit_permit VALUES (_permit.*) ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS added = ROW_COUNT;
    IF _entry.id IS NULL OR _entry.permit IS NOT NULL THEN
        PERFORM "celeriac".limit_place(_permit.lane, _now, 0, added, false);
        RETURN;
    END IF;
    -- An entry whose permit is restored may have changed its lane meanwhile.
    UPDATE "celeriac".limit_entry SET
        permit = _permit.id, worker = _hostname, started = _now, lane = _permit.lane,
        home = CASE WHEN starts_with(_permit.lane, 'unique:') THEN coalesce(home, lane) END
    WHERE id = _entry.id;
    UPDATE "celeriac".limit_source SET waiting = waiting - 1, running = running + 1 WHERE name = _entry.source;
    IF _entry.unique_key IS NOT NULL AND (_entry.until_started OR _entry.expires <= _now) THEN
        DELETE FROM "celeriac".limit_lock WHERE key = _entry.unique_key AND entry = _entry.id;
    END IF;
    IF _entry.lane <> _permit.lane THEN
        PERFORM "celeriac".limit_place(_entry.lane, _now, -1);
    END IF;
    PERFORM "celeriac".limit_place(_permit.lane, _now, -(_entry.lane = _permit.lane)::integer, added, false);
END
$$;
CREATE FUNCTION celeriac.limit_holder(_key text, _now double precision) RETURNS celeriac.limit_entry
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    lock "celeriac".limit_lock;
    holder "celeriac".limit_entry;
BEGIN
    SELECT * INTO lock FROM "celeriac".limit_lock WHERE key = _key;
    SELECT * INTO holder FROM "celeriac".limit_entry WHERE id = lock.entry;
    IF holder.permit IS NOT NULL OR (lock.entry IS NOT NULL OR lock.kept > _now) AND coalesce(lock.expires > _now, true) THEN
        holder.task_id := lock.task_id;
        RETURN holder;
    END IF;
    RETURN NULL;
END
$$;
CREATE FUNCTION celeriac.limit_is_known(_id text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM "celeriac".limit_known WHERE id = _id) OR EXISTS (SELECT FROM "celeriac".limit_entry WHERE id = _id);
END
$$;
CREATE FUNCTION celeriac.limit_judge(_offer celeriac.limit_offer, _client text, _clock celeriac.limit_clock) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
DECLARE
    holder "celeriac".limit_entry := "celeriac".limit_holder(_offer."unique", _clock.now);
    runner "celeriac".limit_entry;
    succeeded text;
    kind text;
BEGIN
    IF holder.task_id IS NULL THEN
        runner := "celeriac".limit_runner(_offer."unique");
        IF runner.started + runner.period > _clock.now - _offer.age THEN
            holder := runner;
        END IF;
    END IF;
    IF holder.task_id IN (_offer.task_id, _offer.parent) THEN
        RETURN NULL;
    END IF;
    SELECT task_id INTO succeeded FROM "celeriac".limit_memo
    WHERE key = _offer."unique" AND kept - _clock.now > 0
        AND (task_id = _offer.follows OR _offer.period > 0 AND ends > _clock.now - _offer.age);
    IF succeeded <> _offer.task_id AND succeeded IS DISTINCT FROM _offer.parent THEN
        RETURN jsonb_build_object('duplicate', succeeded);
    END IF;
    kind := CASE WHEN holder.task_id IS NOT NULL THEN "celeriac".limit_judge_by(_offer, holder, _client, _clock) END;
    RETURN CASE WHEN kind IS NOT NULL THEN jsonb_build_object(kind, holder.task_id) END;
END
$$;
CREATE FUNCTION celeriac.limit_judge_by(_offer celeriac.limit_offer, _holder celeriac.limit_entry, _client text, _clock celeriac.limit_clock) RETURNS text
    LANGUAGE plpgsql
    AS $$
DECLARE
    keeper text;
BEGIN
    IF _offer.overrides = _holder.task_id THEN
        -- Its period counts if it has succeeded, which its worker is about to say.
        RETURN CASE WHEN _offer.age < 10 AND _holder.started + _holder.period > _clock.now - _offer.age THEN 'doubtful' END;
    END IF;
    -- A retry counts only while a worker has it: in its queue, it may have been purged.
    IF _holder.id IS NULL THEN
        SELECT ("celeriac".limit_find_client(client)).id INTO keeper
        FROM "celeriac".limit_retry WHERE task_id = _holder.task_id AND kept - _clock.now > 0;
        IF keeper IS NOT NULL THEN
            RETURN "celeriac".limit_judge_by_life(keeper, _offer.age, _client, _clock);
        END IF;
        RETURN CASE WHEN _offer.age < CASE WHEN FOUND THEN 10 ELSE 600 END THEN 'doubtful' END;
    END IF;
    IF _holder.permit IS NULL THEN
        IF (SELECT is_unserved FROM "celeriac".limit_source WHERE name = _holder.source) THEN
            RETURN NULL;
        ELSIF coalesce(_holder.expires >= _clock.now + least(_offer.expires_in, 600 - _offer.age), true) THEN
            RETURN 'duplicate';
        END IF;
    END IF;
    -- An operator is removing it.
    IF _holder.worker = '' THEN
        RETURN 'doubtful';
    END IF;
    IF _offer.follows = _holder.task_id THEN
        RETURN "celeriac".limit_judge_by_life(split_part(_holder.permit, ':', 1), _offer.age, _client, _clock);
    END IF;
    UPDATE "celeriac".limit_entry SET is_followed = true WHERE id = _holder.id AND NOT is_followed;
    RETURN 'running';
END
$$;
CREATE FUNCTION celeriac.limit_judge_by_life(_holder text, _age double precision, _client text, _clock celeriac.limit_clock) RETURNS text
    LANGUAGE plpgsql
    AS $$
DECLARE
    silence float8 := _clock.lease + 10 - ("celeriac".limit_find_client(_holder)).lease;
BEGIN
    RETURN CASE WHEN _holder = _client OR silence < least(_age, 0.9 * 2.5) THEN 'duplicate' ELSE 'doubtful' END;
END
$$;
CREATE FUNCTION celeriac.limit_line_up(INOUT _lane celeriac.limit_lane, _now double precision) RETURNS celeriac.limit_lane
    LANGUAGE plpgsql
    AS $$
DECLARE
    head "celeriac".limit_entry;
    is_mixed boolean;
    is_free boolean;
BEGIN
    SELECT * INTO STRICT head FROM "celeriac".limit_entry WHERE lane = _lane.name AND permit IS NULL ORDER BY place LIMIT 1;
    is_mixed := _lane.waiting > 1 AND (
        (head.source, head.rate) <> (
            SELECT source, rate FROM "celeriac".limit_entry WHERE lane = _lane.name AND permit IS NULL ORDER BY source, rate, place LIMIT 1)
        OR (head.source, head.rate) <> (
            SELECT source, rate FROM "celeriac".limit_entry WHERE lane = _lane.name AND permit IS NULL
            ORDER BY source DESC, rate DESC, place DESC LIMIT 1));
    IF is_mixed THEN
        _lane := "celeriac".limit_arrange(_lane, head, _now);
        SELECT source, rate INTO _lane.source, _lane.rate FROM "celeriac".limit_entry WHERE id = _lane.front;
    ELSE
        _lane.front := head.id;
        _lane.source := head.source;
        _lane.rate := head.rate;
        _lane.review := NULL;
        _lane.passed := NULL;
    END IF;
    SELECT concurrency = 0 OR concurrency > _lane.running INTO STRICT is_free FROM "celeriac".limit_source WHERE name = _lane.source;
    IF is_free THEN
        _lane.turn := head.place - head.place % 17592186044416 + coalesce(_lane.turn % 17592186044416, nextval('"celeriac".limit_serial'));
        INSERT INTO "celeriac".limit_ready VALUES (_lane.source, _lane.rate, _now) ON CONFLICT DO NOTHING;
    ELSE
        _lane.turn := NULL;
    END IF;
END
$$;
CREATE FUNCTION celeriac.limit_list(_query jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    clock "celeriac".limit_clock := "celeriac".limit_advance((SELECT one FROM "celeriac".limit_clock AS one ORDER BY tick DESC LIMIT 1));
    named text[] := ARRAY(SELECT jsonb_array_elements_text(_query -> 'named'));
    found_entry "celeriac".limit_entry;
    held jsonb;
    lanes text[];
    keys text[];
BEGIN
    IF _query ? 'task_id' THEN
        SELECT * INTO found_entry FROM "celeriac".limit_entry WHERE task_id = _query ->> 'task_id' ORDER BY since DESC LIMIT 1;
        named := array_remove(named || found_entry.lane, NULL);
    END IF;
    IF (_query -> 'entries')::bigint > 0 THEN
        held := (
            SELECT jsonb_object_agg(lane, entries)
            FROM (SELECT lane, jsonb_agg(entry) AS entries FROM "celeriac".limit_permit GROUP BY lane) AS by_lane);
    END IF;
    lanes := ARRAY(SELECT name FROM "celeriac".limit_lane ORDER BY waiting DESC, name DESC LIMIT (_query -> 'lanes')::bigint)
        || ARRAY(SELECT name FROM "celeriac".limit_lane WHERE waiting > 0 ORDER BY still LIMIT (_query -> 'still')::bigint)
        || named;
    keys := ARRAY(
        SELECT key FROM (
            SELECT key, 0 AS since FROM "celeriac".limit_lock
            UNION ALL SELECT unique_key, since FROM "celeriac".limit_entry WHERE unique_key IS NOT NULL
            UNION ALL SELECT key, -1 FROM "celeriac".limit_memo WHERE ends > clock.now
        ) AS used GROUP BY key ORDER BY max(since) DESC LIMIT (_query -> 'locks')::bigint
    ) || named;
    RETURN jsonb_build_object(
        'workers', ARRAY(SELECT hostname FROM "celeriac".limit_client WHERE hostname <> '' AND lease > clock.dismissed),
        'client_count', (SELECT count(*) FROM "celeriac".limit_client),
        'backlogs', ARRAY(SELECT "celeriac".limit_backlog(one, NULL) FROM "celeriac".limit_source AS one),
        'lane_count', (SELECT count(*) FROM "celeriac".limit_lane),
        'lanes', array_remove(ARRAY(
            SELECT "celeriac".limit_show_lane(name, held -> name, (_query -> 'entries')::bigint, (_query -> 'offset')::bigint, clock.now)
            FROM unnest(lanes) AS name), NULL),
        'locks', array_remove(ARRAY(SELECT "celeriac".limit_show_lock(key, clock.now) FROM unnest(keys) AS key), NULL),
        'found', "celeriac".limit_show_entry(found_entry, clock.now),
        'brokers', ARRAY(SELECT name FROM "celeriac".limit_broker ORDER BY number),
        'lost_at', clock.lost_at);
END
$$;
CREATE FUNCTION celeriac.limit_lock_rows(_offers jsonb) RETURNS boolean[]
    LANGUAGE plpgsql
    AS $_$
DECLARE
    origin jsonb := jsonb_path_query_first(_offers, '$[*].row');
    ids bigint[];
    held bigint[];
    is_here boolean;
BEGIN
    IF origin IS NULL THEN
        RETURN NULL;
    END IF;
    IF NOT EXISTS (
        SELECT FROM pg_class
        WHERE relname = 'message' AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = (origin ->> 'schema')::name)
            AND EXISTS (SELECT FROM pg_proc WHERE proname = 'lock_owner' AND pronamespace = relnamespace)
            AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT')
            AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')
    ) THEN
        RETURN NULL;
    END IF;
    ids := ARRAY(SELECT (one #> '{row, id}')::bigint FROM jsonb_array_elements(_offers) AS one);
    PERFORM pg_advisory_xact_lock_shared((origin -> 'owner')::bigint);
    -- With "=", it could search by the owner, through all that this has held since the last vacuum.
    EXECUTE format(
        'SELECT ARRAY(SELECT id FROM %I.message WHERE id = ANY ($1) AND owner IS NOT DISTINCT FROM $2 FOR UPDATE)', origin ->> 'schema'
    ) INTO held USING ids, (origin -> 'owner')::bigint;
    is_here := origin ->> 'database' = concat((date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint, ' ', (SELECT oid FROM pg_database WHERE datname = current_database()));
    RETURN ARRAY(SELECT CASE WHEN id = ANY (held) THEN true WHEN is_here AND id IS NOT NULL THEN false END FROM unnest(ids) AS id);
END
$_$;
CREATE FUNCTION celeriac.limit_next_lane(_source text, _now double precision, OUT next_due double precision, OUT next_turn bigint, OUT next_front text) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    next_rate text;
BEGIN
    LOOP
        SELECT rate, due INTO next_rate, next_due FROM "celeriac".limit_ready
        WHERE source = _source AND due IS NOT NULL ORDER BY due, rate LIMIT 1;
        EXIT WHEN NOT FOUND;
        SELECT turn, front INTO next_turn, next_front FROM "celeriac".limit_lane
        WHERE source = _source AND rate = next_rate AND turn IS NOT NULL ORDER BY turn LIMIT 1;
        IF NOT FOUND THEN
            DELETE FROM "celeriac".limit_ready WHERE source = _source AND rate = next_rate;
            CONTINUE;
        END IF;
        EXIT WHEN next_due > _now;
        SELECT "celeriac".limit_rate_due(next_rate, microseconds) INTO STRICT next_due FROM "celeriac".limit_source WHERE name = _source;
        IF next_due <= _now THEN
            RETURN;
        END IF;
        UPDATE "celeriac".limit_ready SET due = next_due WHERE source = _source AND rate = next_rate;
    END LOOP;
    next_turn := NULL;
    next_front := NULL;
END
$$;
CREATE FUNCTION celeriac.limit_note_retries(_retries jsonb, _client text, _term bigint, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    id text;
    ends float8;
BEGIN
    UPDATE "celeriac".limit_retry SET client = NULL WHERE client = _client AND term < _term;
    FOR id, ends IN SELECT pair ->> 0, _now + (pair -> 1)::float8 FROM jsonb_array_elements(_retries) AS pair LOOP
        UPDATE "celeriac".limit_lock SET kept = ends WHERE task_id = id;
        DELETE FROM "celeriac".limit_retry WHERE task_id = id;
        INSERT INTO "celeriac".limit_retry VALUES (id, _client, _term, ends);
    END LOOP;
END
$$;
CREATE FUNCTION celeriac.limit_note_service(_wanted text[], _resting text[], _clock celeriac.limit_clock) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".limit_source;
    fresh "celeriac".limit_source;
BEGIN
    FOR known IN SELECT * FROM "celeriac".limit_source LOOP
        fresh := known;
        -- The times are coarse, so that few exchanges write the row.
        IF known.name = ANY (_wanted) AND known.wanted + 1 <= _clock.lease THEN
            fresh.wanted := _clock.lease;
            fresh.served := _clock.lease;
        ELSIF known.name = ANY (_resting) AND known.served + 1 <= _clock.lease THEN
            fresh.served := _clock.lease;
        END IF;
        fresh.is_unserved := fresh.served < _clock.dismissed - 10;
        fresh.is_passed := fresh.is_unserved OR fresh.served > fresh.wanted + 2.5 + 1;
        CONTINUE WHEN fresh *= known;
        UPDATE "celeriac".limit_source
        SET served = fresh.served, wanted = fresh.wanted, is_unserved = fresh.is_unserved, is_passed = fresh.is_passed
        WHERE name = known.name;
        IF fresh.is_passed <> known.is_passed THEN
            UPDATE "celeriac".limit_lane SET review = 0 WHERE review > 0;
        END IF;
    END LOOP;
END
$$;
CREATE FUNCTION celeriac.limit_own_source(_name text, _own text[]) RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF _own[1] IS NOT NULL AND (SELECT broker <> ALL (_own) FROM "celeriac".limit_source WHERE name = _name) THEN
        RETURN left(_name, -1) || ',' || to_json(_own[1])::text || ']';
    END IF;
    RETURN _name;
END
$$;
CREATE FUNCTION celeriac.limit_own_sources(_names jsonb, _own text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF _names = '[]' THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(SELECT "celeriac".limit_own_source(name, _own) FROM jsonb_array_elements_text(_names) AS name);
END
$$;
CREATE FUNCTION celeriac.limit_own_suffix(_own text[]) RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN coalesce((
        SELECT CASE number WHEN 1 THEN '' ELSE '@' || name END
        FROM unnest("celeriac".limit_brokers(_own)) WITH ORDINALITY AS broker (name, number) WHERE name = ANY (_own) LIMIT 1), '');
END
$$;
CREATE FUNCTION celeriac.limit_place(_name text, _now double precision, _waiting bigint DEFAULT 0, _running bigint DEFAULT 0, _keeps_turn boolean DEFAULT true) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    this "celeriac".limit_lane;
    one record;
BEGIN
    DELETE FROM "celeriac".limit_lane WHERE name = _name RETURNING * INTO this;
    this.name := _name;
    this.still := CASE WHEN _waiting >= 0 AND this.waiting > 0 THEN this.still ELSE _now END;
    this.waiting := coalesce(this.waiting, 0) + _waiting;
    this.running := coalesce(this.running, 0) + _running;
    IF this.waiting < 0 OR this.running < 0 THEN
        RAISE no_data_found USING MESSAGE = 'the row of a lane is missing';
    END IF;
    this.turn := CASE WHEN _keeps_turn THEN this.turn END;
    IF this.waiting > 0 AND starts_with(_name, 'unique:') THEN
        IF ("celeriac".limit_runner(_name)).id IS NULL THEN
            FOR one IN SELECT id, home FROM "celeriac".limit_entry WHERE lane = _name AND permit IS NULL ORDER BY place LOOP
                UPDATE "celeriac".limit_entry SET lane = home, home = NULL WHERE id = one.id;
                PERFORM "celeriac".limit_place(one.home, _now, 1);
            END LOOP;
            this.waiting := 0;
        END IF;
    ELSIF this.waiting > 0 THEN
        this := "celeriac".limit_line_up(this, _now);
    END IF;
    IF this.waiting > 0 THEN
        INSERT INTO "celeriac".limit_lane VALUES (this.*);
    ELSIF this.running > 0 THEN
        INSERT INTO "celeriac".limit_lane VALUES (_name, 0, this.running, _now);
    END IF;
END
$$;
CREATE FUNCTION celeriac.limit_rate_due(_rate text, _microseconds bigint) RETURNS double precision
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF _microseconds = 0 THEN
        RETURN 0;
    END IF;
    RETURN (SELECT coalesce(max(last + least(seconds, _microseconds / 1e6::float8)), 0) FROM "celeriac".limit_start WHERE rate = _rate);
END
$$;
CREATE FUNCTION celeriac.limit_refund(_entry celeriac.limit_entry, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE "celeriac".limit_start SET last = _entry.charged_before WHERE rate = _entry.rate AND last = _entry.charged;
    UPDATE "celeriac".limit_ready SET due = _now WHERE source = _entry.source AND rate = _entry.rate;
END
$$;
CREATE FUNCTION celeriac.limit_release(_permit text, _state text, _now double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    ended "celeriac".limit_permit;
    one "celeriac".limit_entry;
    returns boolean := _state IN ('returned', 'requeued', 'handed_over');
BEGIN
    DELETE FROM "celeriac".limit_permit WHERE id = _permit RETURNING * INTO STRICT ended;
    SELECT * INTO one FROM "celeriac".limit_entry WHERE id = ended.entry;
    IF one.permit IS DISTINCT FROM _permit THEN
        PERFORM "celeriac".limit_place(ended.lane, _now, 0, -1);
        RETURN;
    END IF;
    IF one.charged IS NOT NULL AND _state IN ('skipped', 'returned', 'handed_over') THEN
        PERFORM "celeriac".limit_refund(one, _now);
    END IF;
    IF returns THEN
        returns := EXISTS (SELECT FROM "celeriac".limit_message WHERE entry = one.id);
    END IF;
    IF returns THEN
        UPDATE "celeriac".limit_entry SET
            permit = NULL, worker = NULL, started = NULL, charged = NULL, is_redelivered = is_redelivered OR _state <> 'returned',
            expires = CASE WHEN _state <> 'handed_over' THEN expires END
        WHERE id = one.id;
        UPDATE "celeriac".limit_lock SET expires = NULL WHERE _state = 'handed_over' AND key = one.unique_key AND entry = one.id;
    ELSE
        IF one.unique_key IS NOT NULL THEN
            PERFORM "celeriac".limit_end_lock(one, _state, _now);
        END IF;
        DELETE FROM "celeriac".limit_entry WHERE id = one.id;
        DELETE FROM "celeriac".limit_message WHERE entry = one.id;
        IF _state <> 'removed' THEN
            INSERT INTO "celeriac".limit_known VALUES (one.id, _now + 600) ON CONFLICT DO NOTHING;
        END IF;
    END IF;
    UPDATE "celeriac".limit_source SET waiting = waiting + returns::integer, running = running - 1 WHERE name = one.source;
    PERFORM "celeriac".limit_place(ended.lane, _now, returns::integer, -1);
    IF one.unique_key IS NOT NULL THEN
        PERFORM "celeriac".limit_place(one.unique_key, _now);
    END IF;
END
$$;
CREATE FUNCTION celeriac.limit_renew(_client celeriac.limit_client, _known celeriac.limit_client, _promised double precision, INOUT _clock celeriac.limit_clock) RETURNS celeriac.limit_clock
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- Others may stand in line behind this request, so only their silence before it has arrived counts.
    arrival float8 := _clock.lease - greatest(_clock.wall - date_part('epoch', statement_timestamp()), 0);
    silent text;
BEGIN
    -- Without a lease, the clock has to be past its end. The reply may have rounded it.
    IF coalesce(_known.lease, _clock.lease) < _promised - 1e-4 AND coalesce(abs(_clock.wall - _clock.lost_at) > 60, true) THEN
        _clock.lost_at := _clock.wall;
    END IF;
    IF _known.id IS NULL THEN
        INSERT INTO "celeriac".limit_client VALUES (_client.*);
        _clock.clients := _clock.clients + 1;
    ELSE
        UPDATE "celeriac".limit_client SET number = _client.number, lease = _client.lease WHERE id = _known.id AND number = _known.number;
    END IF;
    -- With the lower bound, it passes each dead row only once.
    FOREACH silent IN ARRAY ARRAY(SELECT id FROM "celeriac".limit_client WHERE lease > _clock.dismissed AND lease <= arrival) LOOP
        _clock := "celeriac".limit_dismiss(silent, _clock);
    END LOOP;
    _clock.dismissed := greatest(_clock.dismissed, arrival);
END
$$;
CREATE FUNCTION celeriac.limit_repair() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    clock "celeriac".limit_clock;
    one record;
BEGIN
    INSERT INTO "celeriac".limit_clock
    SELECT 0, NULL, (SELECT coalesce(max(since), 0) FROM "celeriac".limit_entry),
        (SELECT coalesce(max(lease) - 10, 0) FROM "celeriac".limit_client), 0, 0
    WHERE NOT EXISTS (SELECT FROM "celeriac".limit_clock);
    UPDATE "celeriac".limit_clock
    SET clients = (SELECT count(*) FROM "celeriac".limit_client), lost_at = date_part('epoch', clock_timestamp())
    RETURNING * INTO STRICT clock;
    -- Unlike a join, these stay linear whatever the statistics say.
    DELETE FROM "celeriac".limit_message WHERE (SELECT id FROM "celeriac".limit_entry WHERE id = entry) IS NULL;
    DELETE FROM "celeriac".limit_lock WHERE entry IS NOT NULL AND (SELECT id FROM "celeriac".limit_entry WHERE id = entry) IS NULL;
    INSERT INTO "celeriac".limit_permit
    SELECT permit, split_part(permit, ':', 1), id, lane FROM "celeriac".limit_entry WHERE permit IS NOT NULL ON CONFLICT DO NOTHING;
    -- A source that is missing gets a rule without an owner, which the first worker replaces.
    UPDATE "celeriac".limit_source SET waiting = 0, running = 0;
    INSERT INTO "celeriac".limit_source (name, concurrency, microseconds, owner, served, wanted, waiting, running)
    SELECT source, 1, 0, '', clock.lease, clock.lease, count(*) - count(permit), count(permit) FROM "celeriac".limit_entry GROUP BY source
    ON CONFLICT (name) DO UPDATE SET waiting = excluded.waiting, running = excluded.running;
    -- The lanes of unique keys come last, because they may add to the others.
    FOR one IN
        SELECT lane, sum(waiting)::bigint AS waiting, sum(running)::bigint AS running FROM (
            SELECT lane, 1 AS waiting, 0 AS running FROM "celeriac".limit_entry WHERE permit IS NULL
            UNION ALL SELECT lane, 0, 1 FROM "celeriac".limit_permit
            UNION ALL SELECT name, -waiting, -running FROM "celeriac".limit_lane
        ) AS differences GROUP BY lane
        HAVING sum(waiting) <> 0 OR sum(running) <> 0 OR starts_with(lane, 'unique:') ORDER BY starts_with(lane, 'unique:')
    LOOP
        PERFORM "celeriac".limit_place(one.lane, clock.now, one.waiting, one.running);
    END LOOP;
    PERFORM "celeriac".limit_release(permit, 'requeued', clock.now)
    FROM unnest(ARRAY(SELECT id FROM "celeriac".limit_permit WHERE ("celeriac".limit_find_client(client)).id IS NULL)) AS permit;
END
$$;
CREATE FUNCTION celeriac.limit_report(_permit celeriac.limit_permit, _state text, _hostname text, _now double precision) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    one "celeriac".limit_entry;
BEGIN
    SELECT * INTO one FROM "celeriac".limit_entry WHERE id = _permit.entry;
    IF one.permit IS DISTINCT FROM _permit.id THEN
        IF one.id IS NOT NULL AND one.permit IS NULL OR NOT EXISTS (SELECT FROM "celeriac".limit_permit WHERE id = _permit.id) THEN
            PERFORM "celeriac".limit_grant(_permit, one, _hostname, _now);
        END IF;
    END IF;
    IF _state NOT IN ('taken', 'acknowledged') THEN
        PERFORM "celeriac".limit_release(_permit.id, _state, _now);
    ELSIF one.permit <> _permit.id THEN
        RETURN true;
    ELSIF _state = 'acknowledged' THEN
        DELETE FROM "celeriac".limit_message WHERE entry = _permit.entry;
    END IF;
    RETURN false;
END
$$;
CREATE FUNCTION celeriac.limit_report_all(_holds jsonb, _is_complete boolean, _client celeriac.limit_client, _now double precision) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    hold record;
    lost text[] := '{}';
BEGIN
    IF _is_complete THEN
        PERFORM "celeriac".limit_release(unlisted, 'returned', _now) FROM unnest(ARRAY(
            SELECT id FROM "celeriac".limit_permit
            WHERE client = _client.id AND id NOT IN (SELECT listed ->> 'permit' FROM jsonb_array_elements(_holds) AS listed)
        )) AS unlisted;
    END IF;
    FOR hold IN SELECT * FROM jsonb_to_recordset(_holds) AS (permit text, entry text, lane text, state text) LOOP
        IF "celeriac".limit_report((hold.permit, _client.id, hold.entry, hold.lane), hold.state, _client.hostname, _now) THEN
            lost := lost || hold.permit;
        END IF;
    END LOOP;
    RETURN lost;
END
$$;
CREATE FUNCTION celeriac.limit_review(_now double precision, _share double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    one record;
BEGIN
    FOR one IN SELECT name, review FROM "celeriac".limit_lane WHERE review <= _now ORDER BY review LIMIT 50 LOOP
        _share := _share - 1;
        EXIT WHEN _share < 0 AND one.review > 0;
        PERFORM "celeriac".limit_place(one.name, _now);
    END LOOP;
END
$$;
CREATE FUNCTION celeriac.limit_runner(_key text) RETURNS celeriac.limit_entry
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (SELECT one FROM "celeriac".limit_entry AS one WHERE unique_key = _key AND worker <> '' LIMIT 1);
END
$$;
CREATE FUNCTION celeriac.limit_search(_lane text, _now double precision, INOUT _found_place bigint, INOUT _found_at double precision, OUT best_id text, OUT best_due double precision) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    near CONSTANT integer := 16;
    one "celeriac".limit_entry := "celeriac".limit_first_due(_lane, 0, near, _now);
    group_count bigint;
BEGIN
    best_due := _now;
    best_id := one.id;
    IF best_id IS NULL AND _found_at > _now - 1 THEN
        one := "celeriac".limit_first_due(_lane, _found_place, 128, _now);
        _found_place := one.place;
        best_id := (
            SELECT id FROM "celeriac".limit_entry WHERE lane = _lane AND permit IS NULL AND (source, rate) >= (one.source, one.rate)
            ORDER BY source, rate, place LIMIT 1);
    END IF;
    IF one.id IS NOT NULL THEN
        RETURN;
    END IF;
    WITH RECURSIVE first_of_group AS (
        (SELECT id, source, rate, place FROM "celeriac".limit_entry WHERE lane = _lane AND permit IS NULL ORDER BY source, rate, place LIMIT 1)
        UNION ALL SELECT following.* FROM first_of_group AS earlier, LATERAL (
            SELECT id, source, rate, place FROM "celeriac".limit_entry
            WHERE lane = _lane AND permit IS NULL AND (source, rate) > (earlier.source, earlier.rate)
            ORDER BY source, rate, place LIMIT 1
        ) AS following
    )
    SELECT id, "celeriac".limit_due(source, rate, _now), place, count(*) OVER () INTO best_id, best_due, _found_place, group_count
    FROM first_of_group ORDER BY 2, place LIMIT 1;
    _found_at := CASE WHEN group_count > near THEN _now END;
END
$$;
CREATE FUNCTION celeriac.limit_show_entry(_entry celeriac.limit_entry, _now double precision) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN CASE WHEN _entry.id IS NOT NULL THEN jsonb_build_object(
        'id', _entry.id, 'task_id', _entry.task_id, 'source', _entry.source, 'lane', _entry.lane, 'unique', _entry.unique_key,
        'rate', _entry.rate, 'worker', _entry.worker, 'seconds', _now - coalesce(_entry.started, _entry.since - _entry.age)) END;
END
$$;
CREATE FUNCTION celeriac.limit_show_lane(_name text, _held jsonb, _count bigint, _offset bigint, _now double precision) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_object(
            'name', name, 'running', running, 'waiting', waiting, 'still', CASE WHEN waiting > 0 THEN _now - still END,
            'holders', ARRAY(
                SELECT "celeriac".limit_show_entry(one, _now) FROM "celeriac".limit_entry AS one
                WHERE id = ANY (ARRAY(SELECT jsonb_array_elements_text(_held))) LIMIT _count),
            'next', ARRAY(SELECT "celeriac".limit_show_entry(one, _now) FROM (
                SELECT one FROM "celeriac".limit_entry AS one
                WHERE lane = _name AND permit IS NULL ORDER BY place LIMIT _count OFFSET _offset) AS page))
        FROM "celeriac".limit_lane WHERE name = _name);
END
$$;
CREATE FUNCTION celeriac.limit_show_lock(_key text, _now double precision) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    holder "celeriac".limit_entry := "celeriac".limit_runner(_key);
BEGIN
    IF holder.id IS NULL THEN
        holder := "celeriac".limit_holder(_key, _now);
    END IF;
    IF holder.task_id IS NOT NULL THEN
        RETURN jsonb_build_object('name', _key, 'task_id', holder.task_id, 'entry', "celeriac".limit_show_entry(holder, _now));
    END IF;
    RETURN (
        SELECT jsonb_build_object('name', _key, 'task_id', task_id, 'period', ends - _now) FROM "celeriac".limit_memo
        WHERE key = _key AND ends > _now);
END
$$;
CREATE FUNCTION celeriac.limit_store(_offer celeriac.limit_offer, _message bytea, _client text, _clock celeriac.limit_clock) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_twin boolean := "celeriac".limit_is_known(_offer.id);
    entry_id text := CASE WHEN is_twin THEN _offer.delivery ELSE _offer.id END;
    verdict jsonb;
BEGIN
    IF is_twin AND _offer.is_redelivered OR "celeriac".limit_is_known(_offer.delivery) THEN
        RETURN '"stored"';
    END IF;
    IF _offer."unique" IS NOT NULL THEN
        verdict := "celeriac".limit_judge(_offer, _client, _clock);
        IF verdict IS NOT NULL THEN
            RETURN verdict;
        END IF;
        PERFORM "celeriac".limit_take_lock(_offer."unique", _offer.task_id, entry_id, _clock.now + _offer.expires_in);
    END IF;
    INSERT INTO "celeriac".limit_entry (id, task_id, source, lane, place, rate, unique_key, until_started, period, expires, since, age, bytes)
    VALUES (
        entry_id, _offer.task_id, _offer.source, _offer.lane, _offer.rank * 17592186044416 + nextval('"celeriac".limit_serial'), _offer.rate,
        _offer."unique", _offer.until_started, nullif(_offer.period, 0), _clock.now + _offer.expires_in, _clock.now, _offer.age,
        octet_length(_message));
    INSERT INTO "celeriac".limit_message VALUES (entry_id, _message);
    IF entry_id <> _offer.delivery THEN
        INSERT INTO "celeriac".limit_known VALUES (_offer.delivery, _clock.now + 600);
    END IF;
    RETURN NULL;
END
$$;
CREATE FUNCTION celeriac.limit_store_all(_offers jsonb, _messages bytea[], _is_held boolean[], _own text[], _client text, _clock celeriac.limit_clock) RETURNS jsonb[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    offer "celeriac".limit_offer;
    suffix text;
    verdict jsonb;
    verdicts jsonb[] := '{}';
    sources text[] := '{}';
    lanes text[] := '{}';
    key text;
    added bigint;
BEGIN
    FOR i IN 1 .. jsonb_array_length(_offers) LOOP
        -- An earlier exchange has moved it, or another worker has it. The acknowledgement that follows has no effect.
        IF NOT _is_held[i] THEN
            verdicts := verdicts || '"stored"'::jsonb;
            CONTINUE;
        END IF;
        offer := jsonb_populate_record(NULL::"celeriac".limit_offer, _offers -> (i - 1));
        -- A row that is still there has not been moved, whatever equal message has.
        offer.is_redelivered := offer.is_redelivered AND _is_held[i] IS NULL;
        offer.source := "celeriac".limit_own_source(offer.source, _own);
        IF offer."unique" <> '' THEN
            suffix := coalesce(suffix, "celeriac".limit_own_suffix(_own));
        END IF;
        offer."unique" := nullif(offer."unique", '') || suffix;
        verdict := "celeriac".limit_store(offer, _messages[i], _client, _clock);
        verdicts := verdicts || coalesce(verdict, '"stored"');
        IF verdict IS NULL THEN
            sources := sources || offer.source;
            lanes := lanes || offer.lane;
        END IF;
    END LOOP;
    FOR key, added IN SELECT one, count(*) FROM unnest(sources) AS one GROUP BY one LOOP
        -- The entries of a worker that had no name for its broker stay those of any, unless there is only one.
        UPDATE "celeriac".limit_source SET waiting = waiting + added, broker = coalesce(broker, CASE
            WHEN waiting + running = 0 OR NOT EXISTS (SELECT FROM "celeriac".limit_broker WHERE name <> ALL (_own)) THEN _own[1] END)
        WHERE name = key;
        IF NOT FOUND THEN
            RAISE 'an offer of % comes without its rule', key;
        END IF;
    END LOOP;
    FOR key, added IN SELECT one, count(*) FROM unnest(lanes) WITH ORDINALITY AS stored (one, number) GROUP BY one ORDER BY min(number) LOOP
        PERFORM "celeriac".limit_place(key, _clock.now, added);
    END LOOP;
    RETURN verdicts;
END
$$;
CREATE FUNCTION celeriac.limit_take(_entry celeriac.limit_entry, _client celeriac.limit_client, _number integer, _now double precision) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
DECLARE
    permit text := concat_ws(':', _client.id, _client.number, _number);
BEGIN
    PERFORM "celeriac".limit_grant((permit, _client.id, _entry.id, _entry.lane), _entry, _client.hostname, _now);
    RETURN jsonb_build_object(
        'hold', jsonb_build_object('permit', permit, 'entry', _entry.id, 'lane', _entry.lane),
        'source', _entry.source, 'is_redelivered', _entry.is_redelivered, 'waited', _now - _entry.since + _entry.age);
END
$$;
CREATE FUNCTION celeriac.limit_take_due(_sources text[], _counts numeric[], _room numeric, _client celeriac.limit_client, _now double precision) RETURNS jsonb[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    taken jsonb[] := '{}';
    budget bigint := 8e6;
    next record;
    best record;
    chosen integer;
    one "celeriac".limit_entry;
BEGIN
    WHILE cardinality(taken) < _room AND budget > 0 LOOP
        chosen := NULL;
        FOR i IN 1 .. cardinality(_sources) LOOP
            CONTINUE WHEN _counts[i] = 0;
            next := "celeriac".limit_next_lane(_sources[i], _now);
            CONTINUE WHEN next.next_turn IS NULL;
            IF chosen IS NOT NULL THEN
                CONTINUE WHEN next.next_turn >= best.next_turn;
            END IF;
            best := next;
            chosen := i;
        END LOOP;
        EXIT WHEN chosen IS NULL;
        SELECT * INTO STRICT one FROM "celeriac".limit_entry WHERE id = best.next_front;
        IF one.unique_key IS NOT NULL AND ("celeriac".limit_runner(one.unique_key)).id IS NOT NULL THEN
            UPDATE "celeriac".limit_entry SET home = lane, lane = unique_key WHERE id = one.id;
            PERFORM "celeriac".limit_place(one.unique_key, _now, 1);
            PERFORM "celeriac".limit_place(one.lane, _now, -1, 0, false);
            CONTINUE;
        END IF;
        _counts[chosen] := _counts[chosen] - 1;
        budget := budget - one.bytes;
        -- First, because the lane's next front depends on it.
        PERFORM "celeriac".limit_charge(one, best.next_due, _now);
        taken := taken || "celeriac".limit_take(one, _client, cardinality(taken), _now);
        -- The rate keys of a source take turns too.
        UPDATE "celeriac".limit_ready SET due = _now WHERE source = one.source AND rate = one.rate
            AND EXISTS (SELECT FROM "celeriac".limit_ready WHERE source = one.source AND rate <> one.rate);
    END LOOP;
    RETURN taken;
END
$$;
CREATE FUNCTION celeriac.limit_take_lock(_key text, _task_id text, _entry text, _expires double precision) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM "celeriac".limit_lock WHERE task_id = _task_id AND entry IS NULL;
    DELETE FROM "celeriac".limit_retry WHERE task_id = _task_id;
    INSERT INTO "celeriac".limit_lock VALUES (_key, _task_id, _entry, _expires, NULL)
    ON CONFLICT (key) DO UPDATE SET task_id = _task_id, entry = _entry, expires = _expires, kept = NULL;
END
$$;
CREATE FUNCTION celeriac.lock_owner(_owner bigint) RETURNS timestamp with time zone
    LANGUAGE plpgsql
    AS $$
DECLARE
    renewed timestamptz;
BEGIN
    PERFORM pg_advisory_xact_lock_shared(_owner);
    SELECT renewed_at INTO renewed FROM "celeriac".owner
    WHERE id = _owner AND NOT has_lapsed AND server_started_at = pg_postmaster_start_time();
    RETURN renewed;
END
$$;
CREATE FUNCTION celeriac.mark() RETURNS text
    LANGUAGE sql
    AS $$
    SELECT concat(extract(epoch FROM pg_postmaster_start_time()), '-', (SELECT extract(epoch FROM created_at) FROM "celeriac".sweep))
$$;
CREATE PROCEDURE celeriac.next_transaction(IN _is_durable boolean)
    LANGUAGE plpgsql
    AS $$
DECLARE
    ignored text;
BEGIN
    COMMIT;
    -- At a stricter level, a row that another worker has claimed is an error.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    -- These tables are empty at one moment and large at the next, so no plan may rely on statistics.
    ignored := set_config('enable_seqscan', 'off', true) || set_config('enable_bitmapscan', 'off', true)
        || set_config('enable_sort', 'off', true) || set_config('jit', 'off', true)
        || set_config('plan_cache_mode', 'force_generic_plan', true);
    -- A send waits for maintenance. A task would lose the retry that it cannot send.
    ignored := set_config('lock_timeout', '0', true);
    IF NOT _is_durable THEN
        ignored := set_config('synchronous_commit', 'off', true);
    ELSIF current_setting('synchronous_commit') = 'off' THEN
        ignored := set_config('synchronous_commit', 'local', true);
    END IF;
END
$$;
CREATE FUNCTION celeriac.notes(_ledger text) RETURNS TABLE(millis bigint, text bytea)
    LANGUAGE sql
    AS $$
    SELECT millis, text FROM "celeriac".ledger_note WHERE ledger = _ledger AND text <> '' ORDER BY millis, text
$$;
CREATE FUNCTION celeriac.notify(_names text[]) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '10ms'
    AS $$
DECLARE
    woken text;
    pause interval;
    moment timestamptz;
BEGIN
    SELECT wakeup_pause, clock_timestamp() INTO STRICT pause, moment FROM "celeriac".sweep WHERE id;
    FOREACH woken IN ARRAY _names LOOP
        CONTINUE WHEN EXISTS (SELECT FROM "celeriac".wakeup WHERE queue = woken AND sent_at BETWEEN moment - pause AND moment + pause);
        -- A full queue of notifications would fail the commit.
        EXIT WHEN pg_notification_queue_usage() > 0.5;
        INSERT INTO "celeriac".wakeup VALUES (woken, moment) ON CONFLICT DO NOTHING;
        PERFORM pg_notify(btrim('"celeriac"', '"'), ceil(extract(epoch FROM pause) * 1000) || ' ' || woken);
    END LOOP;
EXCEPTION WHEN OTHERS OR query_canceled THEN
    NULL;
END
$$;
CREATE FUNCTION celeriac.pick(_queue text, _room integer, _budget bigint, OUT picked bigint[], OUT bytes bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    start "celeriac".shortcut;
    passed bigint;
BEGIN
    SELECT * INTO start FROM "celeriac".shortcut WHERE queue = _queue ORDER BY made_at DESC LIMIT 1;
    -- Only one caller takes the long way again.
    IF NOT FOUND OR NOT "celeriac".is_recent(start.made_at, start.lifetime)
        AND pg_try_advisory_xact_lock('"celeriac".shortcut'::regclass::oid::integer, hashtext(_queue))
    THEN
        start.top_priority := 255;
        start.first_id := 0;
        passed := -pg_stat_get_xact_tuples_returned('"celeriac".message_ready'::regclass);
    END IF;
    SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
        SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
            SELECT id, octet_length(envelope) + octet_length(body) AS size FROM "celeriac".message
            WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND priority <= start.top_priority AND id >= start.first_id
            ORDER BY priority DESC, id LIMIT _room FOR UPDATE SKIP LOCKED
        ) AS locked
    ) AS sized WHERE earlier < _budget;
    passed := passed + pg_stat_get_xact_tuples_returned('"celeriac".message_ready'::regclass);
    IF passed > 5000 THEN
        -- The margin is for sends that have their ids, and have yet to commit.
        INSERT INTO "celeriac".shortcut VALUES (
            _queue, clock_timestamp(), least(greatest(passed * interval '0.004 ms', '0.1 s'), '30 s'),
            coalesce((SELECT max_priority FROM "celeriac".queue WHERE name = _queue), 0),
            coalesce(picked[1], "celeriac".last_id()) - 200
        ) ON CONFLICT DO NOTHING;
    ELSIF passed IS NOT NULL AND start.queue IS NOT NULL THEN
        DELETE FROM "celeriac".shortcut WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM "celeriac".shortcut WHERE queue = _queue FOR UPDATE SKIP LOCKED));
    END IF;
END
$$;
CREATE PROCEDURE celeriac.poll(IN _owner bigint, IN _acknowledged bigint[], IN _returned bigint[], IN _fresh text[], IN _queues text[], IN _rooms integer[], INOUT is_alive boolean DEFAULT NULL::boolean, INOUT counts integer[] DEFAULT NULL::integer[], INOUT waits double precision[] DEFAULT NULL::double precision[], INOUT ids bigint[] DEFAULT NULL::bigint[], INOUT redelivered boolean[] DEFAULT NULL::boolean[], INOUT headers text[] DEFAULT NULL::text[], INOUT envelopes bytea[] DEFAULT NULL::bytea[], INOUT bodies bytea[] DEFAULT NULL::bytea[], INOUT consumed text[] DEFAULT NULL::text[], INOUT suspects bigint[] DEFAULT NULL::bigint[], INOUT processes text[] DEFAULT NULL::text[], INOUT is_replicated boolean DEFAULT NULL::boolean)
    LANGUAGE plpgsql
    AS $$
DECLARE
    renewed timestamptz;
    moment timestamptz;
    returned bigint;
    fresh jsonb;
    requeued text[];
    source text;
    room integer;
    budget bigint := 8e6;
    before integer;
    has_transient boolean;
    has_revokes boolean;
    due timestamptz;
    picked bigint[];
    bytes bigint;
BEGIN
    CALL "celeriac".next_transaction(true);
    renewed := "celeriac".lock_owner(_owner);
    IF NOT "celeriac".is_recent(renewed, '1.5 s') THEN
        CALL "celeriac".renew(_owner, is_alive);
        CALL "celeriac".next_transaction(true);
        renewed := "celeriac".lock_owner(_owner);
        is_replicated := "celeriac".is_replicated();
        consumed := ARRAY(SELECT queue FROM "celeriac".consumer WHERE owner = _owner);
        SELECT array_agg(id), array_agg(process) INTO suspects, processes FROM "celeriac".owner
        WHERE place = (SELECT place FROM "celeriac".owner WHERE id = _owner) AND renewed_at < renewed - interval '4 s';
    END IF;
    is_alive := renewed IS NOT NULL;
    IF NOT is_alive THEN
        RETURN;
    END IF;
    -- With "=", these could search by the owner, through all that it has held since the last vacuum.
    IF cardinality(_acknowledged) > 0 THEN
        DELETE FROM "celeriac".message WHERE id = ANY (_acknowledged) AND owner IS NOT DISTINCT FROM _owner;
    END IF;
    IF cardinality(_returned) > 0 THEN
        requeued := '{}';
        FOR returned, fresh IN SELECT * FROM unnest(_returned, _fresh::jsonb[]) LOOP
            UPDATE "celeriac".message SET
                owner = NULL,
                is_redelivered = is_redelivered OR fresh IS NULL,
                added_headers = coalesce(nullif(coalesce(added_headers, '{}') || fresh, '{}'), added_headers)
            WHERE id = returned AND owner IS NOT DISTINCT FROM _owner
            RETURNING queue INTO source;
            IF FOUND AND source <> ALL (requeued) THEN
                requeued := requeued || source;
            END IF;
        END LOOP;
    END IF;
    moment := clock_timestamp();
    ids := '{}';
    FOR i IN 1 .. cardinality(_queues) LOOP
        source := _queues[i];
        room := coalesce(_rooms[i], room);
        before := cardinality(ids);
        SELECT
            EXISTS (SELECT FROM "celeriac".transient_message WHERE queue = source),
            (SELECT due_at FROM "celeriac".message WHERE queue = source AND due_at IS NOT NULL ORDER BY due_at LIMIT 1),
            EXISTS (SELECT FROM "celeriac".revocation WHERE expires_at > moment)
        INTO has_transient, due, has_revokes;
        IF due <= moment THEN
            UPDATE "celeriac".message SET due_at = NULL WHERE id = ANY (ARRAY(
                SELECT id FROM "celeriac".message WHERE queue = source AND due_at <= moment
                ORDER BY due_at LIMIT 256 FOR UPDATE SKIP LOCKED));
            due := (SELECT due_at FROM "celeriac".message WHERE queue = source AND due_at IS NOT NULL ORDER BY due_at LIMIT 1);
        END IF;
        IF has_transient AND room > 0 AND budget > 0 THEN
            SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
                SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
                    SELECT id, octet_length(envelope) + octet_length(body) AS size FROM "celeriac".transient_message
                    WHERE queue = source AND expires_at - moment > interval '0' ORDER BY id LIMIT room FOR UPDATE SKIP LOCKED
                ) AS locked
            ) AS sized WHERE earlier < budget;
            budget := budget - coalesce(bytes, 0);
            WITH taken AS (DELETE FROM "celeriac".transient_message WHERE queue = source AND id = ANY (picked) RETURNING *)
            SELECT ids || array_agg(NULL::bigint), redelivered || array_agg(false), headers || array_agg(NULL::text),
                envelopes || array_agg(envelope), bodies || array_agg(body), room - count(*)
            INTO ids, redelivered, headers, envelopes, bodies, room
            FROM (SELECT * FROM taken ORDER BY id) AS sorted;
        END IF;
        IF room > 0 AND budget > 0 THEN
            SELECT * INTO picked, bytes FROM "celeriac".pick(source, room, budget);
            IF picked IS NOT NULL THEN
                budget := budget - bytes;
                WITH taken AS (
                    UPDATE "celeriac".message SET owner = _owner WHERE id = ANY (picked)
                    RETURNING id, priority, is_redelivered, envelope, body, CASE
                        WHEN has_revokes AND "celeriac".is_revoked(task_id, stamps) THEN "celeriac".flagged(added_headers)
                        ELSE added_headers
                    END AS added
                )
                SELECT ids || array_agg(id), redelivered || array_agg(is_redelivered), headers || array_agg(added::text),
                    envelopes || array_agg(envelope), bodies || array_agg(body), room - count(*)
                INTO ids, redelivered, headers, envelopes, bodies, room
                FROM (SELECT * FROM taken ORDER BY priority DESC, id) AS sorted;
            END IF;
        END IF;
        counts := counts || cardinality(ids) - before;
        IF budget <= 0 THEN
            waits := waits || 0::float8;
        ELSIF due IS NULL THEN
            waits := waits || NULL::float8;
        ELSE
            -- All consumers wake for the same countdown, so they keep the pace of notifications.
            waits := waits || extract(epoch FROM greatest(due - moment, (SELECT wakeup_pause FROM "celeriac".sweep WHERE id)))::float8;
        END IF;
    END LOOP;
    IF requeued IS NULL THEN
        COMMIT;
    ELSE
        CALL "celeriac".commit_and_wake("celeriac".wakeup_names(requeued));
    END IF;
END
$$;
CREATE PROCEDURE celeriac.publish(IN _exchanges text[], IN _routing_keys text[], IN _envelopes bytea[], IN _bodies bytea[], IN _priorities integer[], IN _task_ids text[], IN _stamps text[], IN _dues double precision[], INOUT copies integer[] DEFAULT NULL::integer[], INOUT reached text[] DEFAULT NULL::text[])
    LANGUAGE plpgsql
    AS $$
DECLARE
    targets text[];
    urgent text[] := '{}';
BEGIN
    CALL "celeriac".sweep_if_due();
    CALL "celeriac".next_transaction(true);
    copies := '{}';
    reached := '{}';
    FOR i IN 1 .. cardinality(_exchanges) LOOP
        targets := "celeriac".send(
            _exchanges[i], _routing_keys[i], _envelopes[i], _bodies[i], _priorities[i], _task_ids[i], _stamps[i], _dues[i]);
        copies := copies || coalesce(cardinality(targets), -1);
        IF NOT targets <@ reached THEN
            reached := reached || targets;
        END IF;
        -- Watchers poll for heartbeats. All listeners would pay for their notifications.
        IF _routing_keys[i] <> 'worker.heartbeat' AND NOT targets <@ urgent THEN
            urgent := urgent || targets;
        END IF;
    END LOOP;
    reached := "celeriac".wakeup_names(reached);
    CALL "celeriac".commit_and_wake("celeriac".wakeup_names(urgent));
END
$$;
CREATE PROCEDURE celeriac.purge(IN _queue text, INOUT deleted integer DEFAULT NULL::integer)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    deleted := "celeriac".delete_some_messages(_queue, true);
    IF deleted = 0 AND NOT EXISTS (SELECT FROM "celeriac".queue WHERE name = _queue) THEN
        deleted := NULL;
    END IF;
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.queue_load(_queue text, _most integer) RETURNS TABLE(messages bigint, consumers bigint)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    SELECT count(*) INTO messages FROM (
        SELECT FROM "celeriac".message WHERE queue = _queue AND owner IS NULL AND due_at IS NULL
        UNION ALL SELECT FROM "celeriac".message WHERE queue = _queue AND due_at <= now()
        UNION ALL SELECT FROM "celeriac".transient_message WHERE queue = _queue AND expires_at - now() > interval '0'
        LIMIT _most
    ) AS counted;
    SELECT count(*) INTO consumers FROM "celeriac".consumer WHERE queue = _queue;
    IF messages > 0 OR EXISTS (SELECT FROM "celeriac".queue WHERE name = _queue) THEN
        RETURN NEXT;
    END IF;
END
$$;
CREATE PROCEDURE celeriac.register(IN _owner bigint, IN _lapses_after double precision, IN _lost_after double precision, IN _can_listen boolean, IN _place text, IN _process text, INOUT may_listen boolean DEFAULT NULL::boolean)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".sweep_if_due();
    CALL "celeriac".next_transaction(false);
    may_listen := _can_listen AND (SELECT count(*) FROM "celeriac".owner WHERE listens) < 100;
    INSERT INTO "celeriac".owner (id, renewed_at, lapses_after, lost_after, listens, place, process) VALUES (
        _owner, clock_timestamp(), make_interval(secs => least(_lapses_after, 3e9)),
        make_interval(secs => least(greatest(_lost_after, _lapses_after), 3e9)), may_listen, _place, _process);
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.release(IN _owner bigint, IN _heir bigint DEFAULT NULL::bigint, IN _acknowledged bigint[] DEFAULT '{}'::bigint[], IN _kept bigint[] DEFAULT '{}'::bigint[], INOUT requeued integer DEFAULT NULL::integer, INOUT inherited bigint[] DEFAULT NULL::bigint[])
    LANGUAGE plpgsql
    AS $$
DECLARE
    queues text[];
BEGIN
    CALL "celeriac".next_transaction(false);
    PERFORM pg_advisory_xact_lock(_owner);
    PERFORM "celeriac".lapse(_owner);
    -- The queues are not locked while this waits for the disk.
    CALL "celeriac".next_transaction(true);
    PERFORM pg_advisory_xact_lock(_owner);
    DELETE FROM "celeriac".message WHERE id = ANY (_acknowledged) AND owner IS NOT DISTINCT FROM _owner;
    IF cardinality(_kept) > 0 AND "celeriac".lock_owner(_heir) IS NOT NULL THEN
        WITH kept AS (UPDATE "celeriac".message SET owner = _heir WHERE id = ANY (_kept) AND owner IS NOT DISTINCT FROM _owner RETURNING id)
        SELECT array_agg(id) INTO inherited FROM kept;
    END IF;
    queues := "celeriac".remove_owner(_owner);
    requeued := cardinality(queues);
    CALL "celeriac".commit_and_wake("celeriac".wakeup_names(queues));
END
$$;
CREATE FUNCTION celeriac.remove_consumer(_owner bigint, _session bigint, _queue text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".queue;
    has_ended boolean;
    is_for_results boolean;
BEGIN
    SELECT * INTO known FROM "celeriac".queue
    WHERE name = _queue AND (auto_delete OR expires IS NOT NULL OR exclusive_to IS NOT NULL) FOR UPDATE;
    has_ended := _session IS NULL AND known.exclusive_to = _owner;
    IF known.name IS NOT NULL AND NOT EXISTS (
        SELECT FROM "celeriac".consumer WHERE queue = _queue AND (owner, session) <> (_owner, coalesce(_session, session))
    ) THEN
        -- As on Redis, tasks outlast the restart of their only worker, and results wait for a caller that was cut off.
        is_for_results := known.is_temporary AND known.exclusive_to IS NULL AND known.message_ttl IS NULL
            AND NOT EXISTS (SELECT FROM "celeriac".binding WHERE queue = _queue);
        IF (has_ended OR known.auto_delete) AND NOT is_for_results AND NOT "celeriac".has_own_tasks(_queue, _owner) THEN
            PERFORM "celeriac".drop_queue(_queue, "celeriac".is_broadcast(_queue));
        ELSE
            UPDATE "celeriac".queue
            SET ends_at = clock_timestamp() + expires, exclusive_to = CASE WHEN has_ended THEN NULL ELSE exclusive_to END
            WHERE name = _queue;
        END IF;
    END IF;
    DELETE FROM "celeriac".consumer WHERE (queue, owner, session) = (_queue, _owner, coalesce(_session, session));
END
$$;
CREATE PROCEDURE celeriac.remove_notes(IN _ledger text, IN _texts bytea[], IN _millis bigint[])
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    FOR i IN 1 .. cardinality(_texts) LOOP
        DELETE FROM "celeriac".ledger_note WHERE (ledger, digest, millis) = (_ledger, sha256(_texts[i]), _millis[i]);
    END LOOP;
END
$$;
CREATE FUNCTION celeriac.remove_owner(_owner bigint) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    queues text[];
BEGIN
    WITH returned AS (UPDATE "celeriac".message SET owner = NULL, is_redelivered = true WHERE owner = _owner RETURNING queue)
    SELECT coalesce(array_agg(queue), '{}') INTO queues FROM returned;
    DELETE FROM "celeriac".owner WHERE id = _owner;
    RETURN queues;
END
$$;
CREATE PROCEDURE celeriac.renew(IN _owner bigint, INOUT is_alive boolean DEFAULT NULL::boolean)
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- After a crash the owner lapses in any case.
    CALL "celeriac".next_transaction(false);
    is_alive := "celeriac".lock_owner(_owner) IS NOT NULL;
    IF is_alive THEN
        UPDATE "celeriac".owner SET renewed_at = clock_timestamp() WHERE id = _owner;
    END IF;
    CALL "celeriac".sweep_if_due();
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.renew_ledger(IN _name text, IN _token text, IN _lease double precision, INOUT is_wanted boolean DEFAULT NULL::boolean)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(false);
    UPDATE "celeriac".ledger SET holder_until = clock_timestamp() + make_interval(secs => _lease)
    WHERE name = _name AND holder = _token
    RETURNING next IS NOT NULL AND "celeriac".lasts(next_until) INTO is_wanted;
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.revoke(IN _keys text[], IN _lifetime double precision)
    LANGUAGE plpgsql
    AS $$
DECLARE
    queues text[];
BEGIN
    CALL "celeriac".sweep_if_due();
    CALL "celeriac".next_transaction(true);
    INSERT INTO "celeriac".revocation AS known
    SELECT DISTINCT key, now() + make_interval(secs => least(_lifetime, 3e9)) FROM unnest(_keys) AS key WHERE key <> '' ORDER BY key
    ON CONFLICT (key) DO UPDATE SET expires_at = greatest(known.expires_at, excluded.expires_at);
    -- The index of stamps has no other kind of scan.
    PERFORM set_config('enable_bitmapscan', 'on', true);
    WITH released AS (
        UPDATE "celeriac".message SET due_at = NULL, added_headers = "celeriac".flagged(added_headers) WHERE id = ANY (
            ARRAY(SELECT id FROM "celeriac".message WHERE task_id = ANY (array_remove(_keys, '')) AND due_at IS NOT NULL FOR UPDATE SKIP LOCKED)
            || ARRAY(SELECT id FROM "celeriac".message WHERE stamps && _keys AND due_at IS NOT NULL FOR UPDATE SKIP LOCKED))
        RETURNING queue
    )
    SELECT array_agg(queue) INTO queues FROM released;
    CALL "celeriac".commit_and_wake("celeriac".wakeup_names(queues));
END
$$;
CREATE FUNCTION celeriac.route(_exchange text, _routing_key text) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    words text := CASE _routing_key WHEN '' THEN '' ELSE '.' || _routing_key END;
BEGIN
    CASE (SELECT kind FROM "celeriac".exchange WHERE name = _exchange)
    WHEN 'direct' THEN
        RETURN ARRAY(SELECT queue FROM "celeriac".binding WHERE exchange = _exchange AND routing_key = _routing_key);
    WHEN 'fanout' THEN
        RETURN ARRAY(SELECT DISTINCT queue FROM "celeriac".binding WHERE exchange = _exchange);
    WHEN 'topic' THEN
        RETURN ARRAY(
            SELECT queue FROM "celeriac".binding WHERE exchange = _exchange AND routing_key = _routing_key
            UNION SELECT queue FROM "celeriac".binding WHERE exchange = _exchange AND pattern IS NOT NULL AND words ~ pattern);
    ELSE
        RETURN NULL;
    END CASE;
END
$$;
CREATE FUNCTION celeriac.send(_exchange text, _routing_key text, _envelope bytea, _body bytea, _priority integer, _task_id text, _stamps text, _due double precision) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    due timestamptz := CASE WHEN _due > extract(epoch FROM moment) THEN to_timestamp(_due) END;
    stamp_keys text[];
    targets text[];
BEGIN
    IF _exchange <> '' THEN
        targets := "celeriac".route(_exchange, _routing_key);
    -- As on Redis, a task waits even for a queue that has yet to be declared.
    ELSIF _task_id IS NOT NULL THEN
        targets := ARRAY[_routing_key];
    ELSE
        targets := ARRAY(SELECT name FROM "celeriac".queue WHERE name = _routing_key);
    END IF;
    IF coalesce(cardinality(targets), 0) = 0 THEN
        RETURN targets;
    END IF;
    IF _task_id IS NULL THEN
        INSERT INTO "celeriac".transient_message (queue, expires_at, envelope, body)
        SELECT name, moment + coalesce(message_ttl, greatest(expires, interval '1 day')), _envelope, _body
        FROM "celeriac".queue WHERE name = ANY (targets) AND is_temporary;
        INSERT INTO "celeriac".message (queue, priority, envelope, body)
        SELECT name, least(greatest(_priority, 0), max_priority), _envelope, _body
        FROM "celeriac".queue WHERE name = ANY (targets) AND NOT is_temporary;
        RETURN targets;
    END IF;
    IF _stamps IS NOT NULL THEN
        stamp_keys := ARRAY(SELECT jsonb_array_elements_text(_stamps::jsonb));
    END IF;
    IF due IS NOT NULL THEN
        -- A worker discards it at once, while the revoke is still known. A broadcast waits in its workers, because their
        -- queues end with their connections.
        due := CASE WHEN NOT "celeriac".is_revoked(_task_id, stamp_keys)
            AND NOT EXISTS (SELECT FROM "celeriac".exchange WHERE name = _exchange AND kind = 'fanout') THEN due END;
    END IF;
    INSERT INTO "celeriac".message (queue, priority, due_at, task_id, stamps, envelope, body)
    SELECT target,
        CASE WHEN _priority > 0 THEN least(_priority, coalesce((SELECT max_priority FROM "celeriac".queue WHERE name = target), 0)) ELSE 0 END,
        due, _task_id, stamp_keys, _envelope, _body
    FROM unnest(targets) AS target;
    RETURN targets;
END
$$;
CREATE PROCEDURE celeriac.set_stamp(IN _name text, IN _number bigint, INOUT previous bigint DEFAULT NULL::bigint)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    previous := coalesce((SELECT number FROM "celeriac".stamp WHERE name = _name FOR UPDATE), 0);
    INSERT INTO "celeriac".stamp VALUES (_name, _number, clock_timestamp() + interval '1 day')
    ON CONFLICT (name) DO UPDATE SET number = excluded.number, expires_at = excluded.expires_at;
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.subscribe(IN _owner bigint, IN _session bigint, IN _queue text, IN _exclusive boolean, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".queue;
BEGIN
    CALL "celeriac".next_transaction(false);
    IF "celeriac".lock_owner(_owner) IS NULL THEN
        outcome := 'lapsed';
        RETURN;
    END IF;
    SELECT * INTO known FROM "celeriac".queue WHERE name = _queue FOR UPDATE;
    IF NOT FOUND THEN
        outcome := 'no queue';
    -- An exclusive consumer is the only one, so any other shows whether there is one.
    ELSIF known.exclusive_to <> _owner OR (
        SELECT is_exclusive OR _exclusive FROM "celeriac".consumer WHERE queue = _queue AND (owner, session) <> (_owner, _session) LIMIT 1
    ) THEN
        outcome := 'exclusive';
    ELSE
        outcome := 'ok';
        INSERT INTO "celeriac".consumer VALUES (_queue, _owner, _session, _exclusive) ON CONFLICT DO NOTHING;
        UPDATE "celeriac".queue SET ends_at = NULL WHERE name = _queue AND ends_at IS NOT NULL;
    END IF;
    COMMIT;
END
$$;
CREATE PROCEDURE celeriac.sweep_if_due()
    LANGUAGE plpgsql
    AS $$
DECLARE
    deadline timestamptz := clock_timestamp() + interval '200 ms';
    watched interval;
    silent bigint;
    ended text;
    queues text[];
BEGIN
    PERFORM set_config('lock_timeout', '0', true);
    IF (SELECT "celeriac".is_recent(swept_at, '1 s') FROM "celeriac".sweep WHERE id) THEN
        RETURN;
    END IF;
    CALL "celeriac".next_transaction(false);
    watched := "celeriac".begin_sweep();
    IF watched IS NULL THEN
        RETURN;
    END IF;
    CALL "celeriac".next_transaction(false);
    PERFORM "celeriac".delete_expired();
    FOREACH silent IN ARRAY ARRAY(
        SELECT id FROM "celeriac".owner AS one
        WHERE CASE WHEN has_lapsed THEN "celeriac".is_lost(one, watched) ELSE "celeriac".has_to_lapse(one, watched) END
    ) LOOP
        CALL "celeriac".next_transaction(false);
        queues := "celeriac".sweep_owner(silent, watched);
        CALL "celeriac".commit_and_wake("celeriac".wakeup_names(queues));
        EXIT WHEN clock_timestamp() > deadline;
    END LOOP;
    LOOP
        CALL "celeriac".next_transaction(false);
        SELECT name INTO ended FROM "celeriac".queue WHERE ends_at <= now() LIMIT 1 FOR UPDATE SKIP LOCKED;
        EXIT WHEN NOT FOUND;
        IF "celeriac".has_own_tasks(ended, NULL) THEN
            UPDATE "celeriac".queue SET ends_at = clock_timestamp() + greatest(expires, interval '1 min') WHERE name = ended;
        ELSE
            PERFORM "celeriac".drop_queue(ended, "celeriac".is_broadcast(ended));
        END IF;
        EXIT WHEN clock_timestamp() > deadline;
    END LOOP;
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.sweep_owner(_owner bigint, _watched interval) RETURNS text[]
    LANGUAGE plpgsql
    SET lock_timeout TO '100ms'
    AS $$
DECLARE
    silent "celeriac".owner;
BEGIN
    IF pg_try_advisory_xact_lock(_owner) THEN
        SELECT * INTO silent FROM "celeriac".owner WHERE id = _owner;
        IF silent.has_lapsed OR "celeriac".has_to_lapse(silent, _watched) THEN
            PERFORM "celeriac".lapse(_owner);
            IF "celeriac".is_lost(silent, _watched) OR NOT EXISTS (SELECT FROM "celeriac".message WHERE owner = _owner) THEN
                RETURN "celeriac".remove_owner(_owner);
            END IF;
        END IF;
    END IF;
    RETURN '{}';
EXCEPTION WHEN lock_not_available THEN
    RETURN '{}';
END
$$;
CREATE PROCEDURE celeriac.take_ledger(IN _name text, IN _token text, IN _expires boolean, IN _lease double precision, IN _place double precision, INOUT outcome text DEFAULT NULL::text)
    LANGUAGE plpgsql
    AS $$
DECLARE
    known "celeriac".ledger;
BEGIN
    -- A commit of the holder makes its lease durable too.
    CALL "celeriac".next_transaction(false);
    SELECT * INTO known FROM "celeriac".ledger WHERE name = _name;
    -- Most candidates only read.
    IF (known.next <> _token AND "celeriac".lasts(known.next_until)) IS NOT TRUE THEN
        LOOP
            INSERT INTO "celeriac".ledger VALUES (_name, _expires, NULL, now(), NULL, now()) ON CONFLICT DO NOTHING;
            SELECT * INTO known FROM "celeriac".ledger WHERE name = _name FOR UPDATE;
            EXIT WHEN FOUND;
        END LOOP;
    END IF;
    IF known.next <> _token AND "celeriac".lasts(known.next_until) THEN
        outcome := 'queued';
    ELSIF known.holder IS NOT NULL AND "celeriac".lasts(known.holder_until) THEN
        outcome := 'next';
        UPDATE "celeriac".ledger SET next = _token, next_until = clock_timestamp() + make_interval(secs => _place) WHERE name = _name;
    ELSE
        PERFORM FROM "celeriac".ledger WHERE name = _name AND holder_until = known.holder_until FOR UPDATE;
        outcome := CASE WHEN FOUND THEN 'taken' ELSE 'queued' END;
        UPDATE "celeriac".ledger SET holder = _token, holder_until = clock_timestamp() + make_interval(secs => _lease), next = NULL
        WHERE name = _name AND outcome = 'taken';
    END IF;
    COMMIT;
END
$$;
CREATE FUNCTION celeriac.timeline() RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN (SELECT system_identifier FROM pg_control_system()) || '-' || left(pg_walfile_name(pg_current_wal_lsn()), 8);
EXCEPTION WHEN OTHERS THEN
    RETURN "celeriac".mark();
END
$$;
CREATE FUNCTION celeriac.topic_pattern(_key text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $_$
    SELECT '^' || string_agg(CASE word
        WHEN '*' THEN '[.][^.]*'
        WHEN '#' THEN '(?:[.][^.]*)*'
        ELSE '[.]' || regexp_replace(word, E'[][\\\\^$|?*+(){}]', E'\\\\\\&', 'g')
    END, '' ORDER BY place) || '$'
    FROM unnest(string_to_array(_key, '.')) WITH ORDINALITY AS words (word, place)
    HAVING bool_or(word IN ('*', '#'))
$_$;
CREATE PROCEDURE celeriac.unbind(IN _queue text, IN _exchange text, IN _routing_key text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    DELETE FROM "celeriac".binding WHERE (exchange, routing_key, queue) = (_exchange, _routing_key, _queue);
END
$$;
CREATE PROCEDURE celeriac.undo_revoke(IN _keys text[])
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(true);
    IF '' = ANY (_keys) THEN
        DELETE FROM "celeriac".revocation WHERE key > '' AND strpos(key, E'\n') = 0;
    ELSE
        DELETE FROM "celeriac".revocation WHERE key = ANY (_keys);
    END IF;
END
$$;
CREATE PROCEDURE celeriac.unsubscribe(IN _owner bigint, IN _session bigint, IN _queue text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    CALL "celeriac".next_transaction(false);
    IF "celeriac".lock_owner(_owner) IS NOT NULL
        AND EXISTS (SELECT FROM "celeriac".consumer WHERE (queue, owner, session) = (_queue, _owner, _session))
    THEN
        PERFORM "celeriac".remove_consumer(_owner, _session, _queue);
    END IF;
END
$$;
CREATE FUNCTION celeriac.wakeup_names(_queues text[]) RETURNS text[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    IF cardinality(_queues) > 1 THEN
        _queues := ARRAY(SELECT DISTINCT unnest(_queues));
    END IF;
    RETURN CASE WHEN cardinality(_queues) > 8 THEN '{""}' ELSE _queues END;
END
$$;
CREATE TABLE celeriac.binding (
    exchange text NOT NULL COLLATE pg_catalog."C",
    routing_key text NOT NULL COLLATE pg_catalog."C",
    queue text NOT NULL COLLATE pg_catalog."C",
    pattern text COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.05');
CREATE TABLE celeriac.consumer (
    queue text NOT NULL COLLATE pg_catalog."C",
    owner bigint NOT NULL,
    session bigint NOT NULL,
    is_exclusive boolean NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.05');
CREATE TABLE celeriac.exchange (
    name text NOT NULL COLLATE pg_catalog."C",
    kind text NOT NULL,
    auto_delete boolean NOT NULL,
    CONSTRAINT exchange_kind_check CHECK ((kind = ANY (ARRAY['direct'::text, 'topic'::text, 'fanout'::text])))
);
CREATE TABLE celeriac.ledger (
    name text NOT NULL COLLATE pg_catalog."C",
    expires boolean NOT NULL,
    holder text,
    holder_until timestamp with time zone NOT NULL,
    next text,
    next_until timestamp with time zone NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE celeriac.ledger_note (
    ledger text NOT NULL COLLATE pg_catalog."C",
    digest bytea NOT NULL,
    millis bigint NOT NULL,
    text bytea NOT NULL
);
CREATE TABLE celeriac.ledger_row (
    ledger text NOT NULL COLLATE pg_catalog."C",
    digest bytea NOT NULL,
    key bytea NOT NULL,
    value bytea NOT NULL
);
CREATE TABLE celeriac.limit_adoption (
    own text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    ends_at timestamp with time zone NOT NULL
);
CREATE TABLE celeriac.limit_broker (
    name text NOT NULL COLLATE pg_catalog."C",
    number bigint NOT NULL
);
CREATE SEQUENCE celeriac.limit_flush
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE celeriac.limit_known (
    id text NOT NULL COLLATE pg_catalog."C",
    kept double precision NOT NULL
);
CREATE TABLE celeriac.limit_lock (
    key text NOT NULL COLLATE pg_catalog."C",
    task_id text NOT NULL COLLATE pg_catalog."C",
    entry text COLLATE pg_catalog."C",
    expires double precision,
    kept double precision
);
CREATE TABLE celeriac.limit_memo (
    key text NOT NULL COLLATE pg_catalog."C",
    task_id text NOT NULL COLLATE pg_catalog."C",
    ends double precision NOT NULL,
    kept double precision NOT NULL
);
CREATE TABLE celeriac.limit_message (
    entry text NOT NULL COLLATE pg_catalog."C",
    content bytea NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.01', toast.autovacuum_vacuum_threshold='1000', toast.autovacuum_vacuum_scale_factor='0.01');
ALTER TABLE ONLY celeriac.limit_message ALTER COLUMN content SET STORAGE EXTERNAL;
CREATE TABLE celeriac.limit_ready (
    source text NOT NULL COLLATE pg_catalog."C",
    rate text NOT NULL COLLATE pg_catalog."C",
    due double precision
)
WITH (autovacuum_vacuum_scale_factor='0.01', vacuum_index_cleanup='on');
CREATE TABLE celeriac.limit_retry (
    task_id text NOT NULL COLLATE pg_catalog."C",
    client text COLLATE pg_catalog."C",
    term bigint NOT NULL,
    kept double precision NOT NULL
);
ALTER TABLE ONLY celeriac.limit_retry REPLICA IDENTITY FULL;
CREATE SEQUENCE celeriac.limit_serial
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE celeriac.limit_start (
    rate text NOT NULL COLLATE pg_catalog."C",
    seconds double precision NOT NULL,
    last double precision,
    kept double precision NOT NULL
)
WITH (vacuum_index_cleanup='on');
CREATE TABLE celeriac.limit_version (
    number integer NOT NULL,
    oldest_client integer NOT NULL
);
CREATE TABLE celeriac.message (
    id bigint NOT NULL,
    due_at timestamp with time zone,
    owner bigint,
    priority smallint NOT NULL,
    is_redelivered boolean DEFAULT false NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    task_id text COLLATE pg_catalog."C",
    stamps text[] COLLATE pg_catalog."C",
    added_headers jsonb,
    envelope bytea NOT NULL,
    body bytea NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.01', autovacuum_vacuum_cost_limit='2000', vacuum_index_cleanup='on', toast.autovacuum_vacuum_threshold='1000', toast.autovacuum_vacuum_scale_factor='0.01', toast.autovacuum_vacuum_cost_limit='2000');
ALTER TABLE ONLY celeriac.message ALTER COLUMN envelope SET STORAGE EXTERNAL;
ALTER TABLE ONLY celeriac.message ALTER COLUMN body SET STORAGE EXTERNAL;
ALTER TABLE celeriac.message ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME celeriac.message_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE celeriac.queue (
    name text NOT NULL COLLATE pg_catalog."C",
    is_temporary boolean NOT NULL,
    auto_delete boolean NOT NULL,
    exclusive_to bigint,
    max_priority smallint NOT NULL,
    message_ttl interval,
    expires interval,
    ends_at timestamp with time zone
)
WITH (autovacuum_vacuum_scale_factor='0.05');
CREATE TABLE celeriac.revocation (
    key text NOT NULL COLLATE pg_catalog."C",
    expires_at timestamp with time zone NOT NULL
);
CREATE UNLOGGED TABLE celeriac.shortcut (
    queue text NOT NULL COLLATE pg_catalog."C",
    made_at timestamp with time zone NOT NULL,
    lifetime interval NOT NULL,
    top_priority smallint NOT NULL,
    first_id bigint NOT NULL
);
CREATE TABLE celeriac.stamp (
    name text NOT NULL COLLATE pg_catalog."C",
    number bigint NOT NULL,
    expires_at timestamp with time zone NOT NULL
)
WITH (fillfactor='50');
CREATE UNLOGGED TABLE celeriac.sweep (
    id boolean DEFAULT true NOT NULL,
    created_at timestamp with time zone NOT NULL,
    swept_at timestamp with time zone NOT NULL,
    watched_since timestamp with time zone NOT NULL,
    wakeup_pause interval NOT NULL,
    cleaned_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    cleaning_took interval DEFAULT '00:00:00'::interval NOT NULL,
    CONSTRAINT sweep_id_check CHECK (id)
)
WITH (fillfactor='50');
CREATE UNLOGGED TABLE celeriac.transient_message (
    queue text NOT NULL COLLATE pg_catalog."C",
    id bigint NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    envelope bytea NOT NULL,
    body bytea NOT NULL
)
WITH (autovacuum_vacuum_threshold='200', autovacuum_vacuum_scale_factor='0.01', autovacuum_vacuum_cost_limit='2000', vacuum_index_cleanup='on');
ALTER TABLE ONLY celeriac.transient_message ALTER COLUMN envelope SET STORAGE EXTERNAL;
ALTER TABLE ONLY celeriac.transient_message ALTER COLUMN body SET STORAGE EXTERNAL;
ALTER TABLE celeriac.transient_message ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME celeriac.transient_message_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE celeriac.version (
    number integer NOT NULL,
    oldest_client integer NOT NULL
);
CREATE UNLOGGED TABLE celeriac.wakeup (
    queue text NOT NULL COLLATE pg_catalog."C",
    sent_at timestamp with time zone NOT NULL
)
WITH (vacuum_index_cleanup='on');
INSERT INTO celeriac.binding VALUES ('again', 'again', 'again', NULL);
INSERT INTO celeriac.binding VALUES ('failing', 'failing', 'failing', NULL);
INSERT INTO celeriac.binding VALUES ('celery', 'celery', 'celery', NULL);
INSERT INTO celeriac.binding VALUES ('lists', 'lists', 'lists', NULL);
INSERT INTO celeriac.binding VALUES ('work', 'sums', 'sums', NULL);
INSERT INTO celeriac.binding VALUES ('texts', 'texts', 'texts', NULL);
INSERT INTO celeriac.binding VALUES ('waiting', 'waiting', 'waiting', NULL);
INSERT INTO celeriac.binding VALUES ('revoked', 'revoked', 'revoked', NULL);
INSERT INTO celeriac.binding VALUES ('idle', 'idle', 'idle', NULL);
INSERT INTO celeriac.binding VALUES ('celery.pidbox', '', 'desk@released.celery.pidbox', NULL);
INSERT INTO celeriac.binding VALUES ('desk', 'desk', 'desk', NULL);
INSERT INTO celeriac.binding VALUES ('celery.pidbox', '', 'w@released.celery.pidbox', NULL);
INSERT INTO celeriac.binding VALUES ('crm', 'crm', 'crm', NULL);
INSERT INTO celeriac.binding VALUES ('lost', 'lost', 'lost', NULL);
INSERT INTO celeriac.consumer VALUES ('desk@released.celery.pidbox', -5574174179866824405, 1, false);
INSERT INTO celeriac.consumer VALUES ('desk', -5574174179866824405, 3, false);
INSERT INTO celeriac.consumer VALUES ('celeriac.recovery.deskdesk.0d537ed3cae03143', -8086165304504494176, 1, true);
INSERT INTO celeriac.consumer VALUES ('w@released.celery.pidbox', -7730071882289041506, 1, false);
INSERT INTO celeriac.consumer VALUES ('lost', -7730071882289041506, 3, false);
INSERT INTO celeriac.consumer VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', -5292599657121019283, 1, true);
INSERT INTO celeriac.exchange VALUES ('again', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('celery.pidbox', 'fanout', false);
INSERT INTO celeriac.exchange VALUES ('celeryev', 'topic', false);
INSERT INTO celeriac.exchange VALUES ('failing', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('celery', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('lists', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('work', 'topic', false);
INSERT INTO celeriac.exchange VALUES ('texts', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('waiting', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('revoked', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('idle', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('reply.celery.pidbox', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('desk', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('celeriac.broker.c06bae8f2b9868bb', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('celeriac.broker.794575abdae07618', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('crm', 'direct', false);
INSERT INTO celeriac.exchange VALUES ('lost', 'direct', false);
INSERT INTO celeriac.ledger VALUES ('failed', false, NULL, '2027-01-05 13:41:57.143949+00', NULL, '2027-01-05 13:41:52.142215+00');
INSERT INTO celeriac.ledger VALUES ('beat.apps', false, NULL, '2027-01-05 13:41:58.292652+00', NULL, '2027-01-05 13:41:52.408359+00');
INSERT INTO celeriac.ledger VALUES ('beat.periodic.c1864a72b6071fd0', false, NULL, '2027-01-05 13:42:00.947819+00', NULL, '2027-01-05 13:41:56.77497+00');
INSERT INTO celeriac.ledger VALUES ('beat.periodic.94e271995f3301ff.leader', true, NULL, '2027-01-05 13:41:59.415793+00', NULL, '2027-01-05 13:41:52.40226+00');
INSERT INTO celeriac.ledger VALUES ('beat.shop.04fda4c82272b175', false, NULL, '2027-01-05 13:42:01.218228+00', NULL, '2027-01-05 13:41:57.679858+00');
INSERT INTO celeriac.ledger VALUES ('beat.shop.2dbd40a5b931cf26.leader', true, NULL, '2027-01-05 13:42:00.29302+00', NULL, '2027-01-05 13:41:53.287964+00');
INSERT INTO celeriac.ledger_note VALUES ('revokes.celery', '\xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855', 9223372036854775807, '\x');
INSERT INTO celeriac.ledger_note VALUES ('revokes.celery', '\x3479ebd62cecaf85ccf2593b26f4d03d4665f8b988d4385dc197e69e88c17f70', 1799156536221, '\x6170706c69636174696f6e2f6a736f6e0a7574662d380a0a65794a745a58526f623251694f694a795a585a76613255694c434a68636d64316257567564484d694f6e73696447467a613139705a43493657794a69655331705a434973496d4e76645735305a47393362694a64665377695a47567a64476c7559585270623234694f6d353162477773496e42686448526c636d34694f6d353162477773496d316864474e6f5a5849694f6d353162477773496e52705932746c64434936496a637a4e574e6c595759794c545533593249744e4459344d7930344f4464694c5449784d544d33597a5530596a67324d434973496e4a6c6347783558335276496a7037496d563459326868626d646c496a6f69636d567762486b75593256735a584a354c6e42705a474a7665434973496e4a7664585270626d646661325635496a6f694e4755324e32526d4d7a49744d44646a4d6930305a5441784c574a6b5a6a4d744f574d7a4e4441304f54566d4e445979496e3139');
INSERT INTO celeriac.ledger_note VALUES ('revokes.celery', '\xa2bd0b2e00be24806ef8e2100429d1fd5d3b27f54f43c54b745b353ecfa9afaf', 1799156537570, '\x6170706c69636174696f6e2f6a736f6e0a7574662d380a0a65794a745a58526f623251694f694a795a585a7661325666596e6c66633352686258426c5a46396f5a57466b5a584a7a4969776959584a6e6457316c626e527a496a7037496d686c5957526c636e4d694f6c73695933567a644739745a5849394e794a64665377695a47567a64476c7559585270623234694f6d353162477773496e42686448526c636d34694f6d353162477773496d316864474e6f5a5849694f6d353162477773496e52705932746c64434936496a4d7a5a6d49354e5745784c54557a5a5751744e4746694f4330355a47466d4c546469597a517a5a54566c4d5463354e794973496e4a6c6347783558335276496a7037496d563459326868626d646c496a6f69636d567762486b75593256735a584a354c6e42705a474a7665434973496e4a7664585270626d646661325635496a6f694e574d335a6a59354f4445744f574534595330304e574a684c57466b4e5445745a6a686d4d5445305a6a68694d7a6b31496e3139');
INSERT INTO celeriac.ledger_note VALUES ('revokes.celery', '\xf212a45090a7227fa5c43bf3672ec27d5c4071cb6d06e682dd4d9fdebf5e9782', 1799156540306, '\x6170706c69636174696f6e2f6a736f6e0a7574662d380a0a65794a745a58526f623251694f694a795a585a76613255694c434a68636d64316257567564484d694f6e73696447467a613139705a43493657794a31626d686c59584a6b496c31394c434a6b5a584e306157356864476c7662694936626e567362437769634746306447567962694936626e567362437769625746305932686c63694936626e56736243776964476c6a61325630496a6f695a474a6b4d5463774e4467744d4445314d4330304d7a557a4c5749784e474d7459544e6c5a6a686d4e5441794f44413149697769636d567762486c66644738694f6e73695a58686a614746755a3255694f694a795a5842736553356a5a57786c636e6b7563476c6b596d393449697769636d393164476c755a3139725a586b694f694a6c5a44597a4d6a6b785a43316c4e32526d4c54526b4e6a497459574d31597930355a57457a4d7a67305a4456684d6d4d696658303d');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\x741c081a3aa011a76a8c3eff56a4ee508370e38f22ebc94805a05884af1718d9', '\x656e7472792e66333039306131636666623538376366', '\x7b226e616d65223a22706572696f6469632e7265706f7274222c227461736b223a22706572696f6469632e7265706f7274222c227363686564756c65223a22302037202a202a20312d35204575726f70652f4265726c696e222c226166746572223a313739393135363531323239353039372c226e657874223a313739393231353230303030303030302c226964656e74697479223a2237653937376165313535383339323637222c227175657565223a2263656c657279227d');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\x1a984d6b189e001ff1511ffac88fca8951bf46c86d6a8b1794d3df3ae0305933', '\x76657273696f6e2e33353130666635366133343931393062', '\x3931313639653566333233366364323120353632323464383435363065653137382066333039306131636666623538376366');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\x2feacafb5ec7bb4b9df0279e5a4c3d2530e663567e830cb977a2436b859fb8c2', '\x737461727465642e33353130666635366133343931393062', '\x31373939313536353132323935303937');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\xafc9b31d9f3f3645ae563606e1ddbe4b0e72b247e3bc9dff6251f5ee8961ae48', '\x65706f6368', '\x66393730653930643531383130626436');
INSERT INTO celeriac.ledger_row VALUES ('beat.apps', '\xa8f9b083bb67e1d94f586b59296004debb997e79367a4d182d31487f157c543d', '\x706572696f646963', '\x');
INSERT INTO celeriac.ledger_row VALUES ('beat.apps', '\x8d9001d32c6a703d95921a77115050f33dd823d3f1730bd35215dcbecad6dc20', '\x73686f70', '\x');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\x6da5bb7a604f8ff36350a3552357640a3f83ac6689f26fa621cbd0fe345d6f02', '\x76657273696f6e2e35386462316537663931353830373961', '\x323563626161303266363739663766662039313239613131303865653665316264');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\x0a5dccf812ee19cd71e116d11793777fbf197725896a84b697195e07a0cfeb53', '\x737461727465642e35386462316537663931353830373961', '\x31373939313536353133323731303233');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\xafc9b31d9f3f3645ae563606e1ddbe4b0e72b247e3bc9dff6251f5ee8961ae48', '\x65706f6368', '\x38326263613665653735636231663263');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\xd5ca56534644f68e26cc72df38a0afd015c7b814ac5c9ea7b7b37b68b7d41a78', '\x656e7472792e32356362616130326636373966376666', '\x7b226e616d65223a2270756c7365222c227461736b223a227461736b732e6e6f6f70222c227363686564756c65223a226576657279203530306d73222c226166746572223a313739393135363531363237313032332c226e657874223a313739393135363531363737313032332c226c617374223a313739393135363531363237323836352c226c617465223a353637312c2272756e73223a362c226964656e74697479223a2236306131313432386231613639613531222c227175657565223a2263656c657279227d');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\x195a32895915fae1a209741d5b74f7c47fa088822c8c5142535a876be8848fbd', '\x656e7472792e35363232346438343536306565313738', '\x7b226e616d65223a22706572696f6469632e706f6c6c222c227461736b223a22706572696f6469632e706f6c6c222c227363686564756c65223a226576657279203173222c226166746572223a313739393135363531363239353039372c226e657874223a313739393135363531373239353039372c226c617374223a313739393135363531363239363436332c226c617465223a313634392c2272756e73223a342c226964656e74697479223a2261373637666666356463633332636263222c227175657565223a2263656c657279227d');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\x9fb3c20e1e57861aad7fb3ac09e501924572a4a873a797cc8adb7d9d7757eece', '\x616c6976652e33353130666635366133343931393062', '\x31373939313536353136333031383530');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\x6eff9a04f8d55d9172af1ff1469ade87198cf48aa1074918c6f1cd141f826c69', '\x616c6976652e35386462316537663931353830373961', '\x31373939313536353136333232323031');
INSERT INTO celeriac.ledger_row VALUES ('beat.periodic.c1864a72b6071fd0', '\xa6341f662ab8452de2202eee8edd0e478bb5dbc394e6a6b35963975eac713325', '\x656e7472792e39313136396535663332333663643231', '\x7b226e616d65223a22636c65616e2d75706c6f616473222c227461736b223a22706572696f6469632e636c65616e222c227363686564756c65223a226576657279203168222c226166746572223a313739393135363531323239353039372c226e657874223a313739393136303131323239353039372c226c617374223a313739393135363531353332363234332c226c617465223a33373331332c2272756e73223a312c22706175736564223a747275652c227377697463686564223a313739393135363531333832353439332c226964656e74697479223a2235396634306639393662643930383862222c227175657565223a2263656c657279227d');
INSERT INTO celeriac.ledger_row VALUES ('beat.shop.04fda4c82272b175', '\x1ce1a436fa75c8ac2cfab47a1e19b7c5036792e77de6165cfd2fe7ef105848ad', '\x656e7472792e39313239613131303865653665316264', '\x7b226e616d65223a22696e766f69636573222c227461736b223a227461736b732e6e6f6f70222c227363686564756c65223a22333020342031202a202a204575726f70652f4265726c696e222c226166746572223a313739393135363531333237313032332c226e657874223a313830313435323630303030303030302c226c617374223a313739393135363531363232363635392c226c617465223a33383531362c2272756e73223a312c22706175736564223a747275652c227377697463686564223a313739393135363531343734343339322c226964656e74697479223a2266313030613830623033653038363733222c227175657565223a2263656c657279227d');
INSERT INTO celeriac.limit_broker VALUES ('c06bae8f2b9868bb', 1);
INSERT INTO celeriac.limit_client VALUES ('55cb0ba0c5ae4b4bbea4de3cb2a4d712', 'w@released', 88, 36.83962416648865);
INSERT INTO celeriac.limit_clock VALUES (88, 1799156586.805422, 26.839624166488647, 26.839624166488647, 26.83932399749756, 1, NULL);
INSERT INTO celeriac.limit_entry VALUES ('133663de56a302cb7f8730bf601a6ae0', '711fadeb-43c5-4f29-a370-455ed170322f', '["crm","crm.sync"]', 'concurrency:crm:7', NULL, 4, 'rate:crm.sync', 'unique:crm.sync:c44047af0bdf74dbd081c4e3900ba179', false, NULL, false, NULL, 14.301406145095825, 1.8367e-05, 1000, false, '55cb0ba0c5ae4b4bbea4de3cb2a4d712:39:0', 'w@released', 14.301406145095825, 14.301406145095825, NULL);
INSERT INTO celeriac.limit_entry VALUES ('afbd251addb5b39fed1383d43cd55056', '9a60048c-bebb-4ce4-afde-a6e84021d534', '["crm","crm.sync"]', 'concurrency:crm:7', NULL, 6, 'rate:crm.sync', 'unique:crm.sync:b8b163a910f121d6a757348beb70d846', false, NULL, false, NULL, 14.334075212478638, 2.018e-05, 1001, false, NULL, NULL, NULL, NULL, NULL);
INSERT INTO celeriac.limit_entry VALUES ('99e0964b68b3147eaf2e13243dd3b3c4', '4b241068-d65c-40d0-a3a4-bd6b81ca4865', '["crm","crm.sync"]', 'concurrency:crm:7', NULL, 7, 'rate:crm.sync', 'unique:crm.sync:81a477a7d4dea3ab0988611da2e9b70c', false, NULL, false, NULL, 14.375928163528442, 1.9138e-05, 1000, false, NULL, NULL, NULL, NULL, NULL);
INSERT INTO celeriac.limit_known VALUES ('c806cc6fe53821f47ff3adda5b16bbb6663f225a50db46f7a2bde6f42214265d', 606.2109940052032);
INSERT INTO celeriac.limit_known VALUES ('c806cc6fe53821f47ff3adda5b16bbb6', 606.327033996582);
INSERT INTO celeriac.limit_known VALUES ('133663de56a302cb7f8730bf601a6ae0ef18db8d1cc0490fb7e27d522aef4b38', 614.3014061450958);
INSERT INTO celeriac.limit_known VALUES ('afbd251addb5b39fed1383d43cd55056b376a48267fd42cc90adef6ddf6399be', 614.3340752124786);
INSERT INTO celeriac.limit_known VALUES ('99e0964b68b3147eaf2e13243dd3b3c4766028c77f324d07adf4dd41d730e25c', 614.3759281635284);
INSERT INTO celeriac.limit_lane VALUES ('concurrency:crm:7', 2, 1, 14.334075212478638, 'afbd251addb5b39fed1383d43cd55056', '["crm","crm.sync"]', 'rate:crm.sync', NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO celeriac.limit_lock VALUES ('unique:crm.sync:c44047af0bdf74dbd081c4e3900ba179', '711fadeb-43c5-4f29-a370-455ed170322f', '133663de56a302cb7f8730bf601a6ae0', NULL, NULL);
INSERT INTO celeriac.limit_lock VALUES ('unique:crm.sync:b8b163a910f121d6a757348beb70d846', '9a60048c-bebb-4ce4-afde-a6e84021d534', 'afbd251addb5b39fed1383d43cd55056', NULL, NULL);
INSERT INTO celeriac.limit_lock VALUES ('unique:crm.sync:81a477a7d4dea3ab0988611da2e9b70c', '4b241068-d65c-40d0-a3a4-bd6b81ca4865', '99e0964b68b3147eaf2e13243dd3b3c4', NULL, NULL);
INSERT INTO celeriac.limit_memo VALUES ('unique:crm.report:99aa06d3014798d86001c324468d497f', '20118fce-28bd-4551-9951-f8c686678044', 31536006.210994005, 31536066.327033997);
INSERT INTO celeriac.limit_message VALUES ('133663de56a302cb7f8730bf601a6ae0', '\x7b22626f6479223a22573173334c4341695a6d6c79633351695853776765794a6d615756735a484d694f694237496e52685a334d694f694262496c78314d44426c4e434973494445754e537767626e56736243776764484a315a56307349434a6859335270646d55694f69426d5957787a5a5831394c434237496d4e686247786959574e7263794936494735316247777349434a6c636e4a6959574e7263794936494735316247777349434a6a6147467062694936494735316247777349434a6a614739795a434936494735316247783958513d3d222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a2263726d2e73796e63222c226964223a2237313166616465622d343363352d346632392d613337302d343535656431373033323266222c22736861646f77223a6e756c6c2c22657461223a6e756c6c2c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2237313166616465622d343363352d346632392d613337302d343535656431373033323266222c22706172656e745f6964223a6e756c6c2c226172677372657072223a2228372c202766697273742729222c226b776172677372657072223a227b276669656c6473273a207b2774616773273a205b27c3a4272c20312e352c204e6f6e652c20547275655d2c2027616374697665273a2046616c73657d7d222c226f726967696e223a2267656e3139333031406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c22636f7272656c6174696f6e5f6964223a2237313166616465622d343363352d346632392d613337302d343535656431373033323266222c227265706c795f746f223a2235383031666163642d353037612d333662612d626530362d383962323731326432343166222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263726d227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a22227d7d');
INSERT INTO celeriac.limit_message VALUES ('afbd251addb5b39fed1383d43cd55056', '\x7b22626f6479223a22573173334c4341696332566a6232356b496c3073494873695a6d6c6c6247527a496a6f6765794a305957647a496a6f6757794a63645441775a5451694c4341784c6a5573494735316247777349485279645756644c43416959574e3061585a6c496a6f675a6d4673633256396653776765794a6a59577873596d466a61334d694f694275645778734c4341695a584a79596d466a61334d694f694275645778734c43416959326868615734694f694275645778734c43416959326876636d51694f694275645778736656303d222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a2263726d2e73796e63222c226964223a2239613630303438632d626562622d346365342d616664652d613665383430323164353334222c22736861646f77223a6e756c6c2c22657461223a6e756c6c2c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2239613630303438632d626562622d346365342d616664652d613665383430323164353334222c22706172656e745f6964223a6e756c6c2c226172677372657072223a2228372c20277365636f6e642729222c226b776172677372657072223a227b276669656c6473273a207b2774616773273a205b27c3a4272c20312e352c204e6f6e652c20547275655d2c2027616374697665273a2046616c73657d7d222c226f726967696e223a2267656e3139333031406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c22636f7272656c6174696f6e5f6964223a2239613630303438632d626562622d346365342d616664652d613665383430323164353334222c227265706c795f746f223a2235383031666163642d353037612d333662612d626530362d383962323731326432343166222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263726d227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a22227d7d');
INSERT INTO celeriac.limit_message VALUES ('99e0964b68b3147eaf2e13243dd3b3c4', '\x7b22626f6479223a22573173334c43416964476870636d51695853776765794a6d615756735a484d694f694237496e52685a334d694f694262496c78314d44426c4e434973494445754e537767626e56736243776764484a315a56307349434a6859335270646d55694f69426d5957787a5a5831394c434237496d4e686247786959574e7263794936494735316247777349434a6c636e4a6959574e7263794936494735316247777349434a6a6147467062694936494735316247777349434a6a614739795a434936494735316247783958513d3d222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a2263726d2e73796e63222c226964223a2234623234313036382d643635632d343064302d613361342d626436623831636134383635222c22736861646f77223a6e756c6c2c22657461223a6e756c6c2c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2234623234313036382d643635632d343064302d613361342d626436623831636134383635222c22706172656e745f6964223a6e756c6c2c226172677372657072223a2228372c202774686972642729222c226b776172677372657072223a227b276669656c6473273a207b2774616773273a205b27c3a4272c20312e352c204e6f6e652c20547275655d2c2027616374697665273a2046616c73657d7d222c226f726967696e223a2267656e3139333031406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c22636f7272656c6174696f6e5f6964223a2234623234313036382d643635632d343064302d613361342d626436623831636134383635222c227265706c795f746f223a2235383031666163642d353037612d333662612d626530362d383962323731326432343166222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263726d227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a22227d7d');
INSERT INTO celeriac.limit_permit VALUES ('55cb0ba0c5ae4b4bbea4de3cb2a4d712:39:0', '55cb0ba0c5ae4b4bbea4de3cb2a4d712', '133663de56a302cb7f8730bf601a6ae0', 'concurrency:crm:7');
INSERT INTO celeriac.limit_source VALUES ('["crm","crm.sync"]', 1, 10000, '55cb0ba0c5ae4b4bbea4de3cb2a4d712', 26.048828125, 26.048828125, false, false, 'c06bae8f2b9868bb', 2, 1);
INSERT INTO celeriac.limit_start VALUES ('rate:crm.sync', 0.01, 14.301406145095825, 74.31140614509583);
INSERT INTO celeriac.limit_version VALUES (1, 1);
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (3, NULL, NULL, 0, true, 'celeriac.failed', 'a6795e53-d422-48be-9223-4459a32c8cf9', NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a227461736b732e6661696c222c226964223a2261363739356535332d643432322d343862652d393232332d343435396133326338636639222c22736861646f77223a6e756c6c2c22657461223a6e756c6c2c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2261363739356535332d643432322d343862652d393232332d343435396133326338636639222c22706172656e745f6964223a6e756c6c2c226172677372657072223a2228274772c3bcc39f65272c29222c226b776172677372657072223a227b7d222c226f726967696e223a2267656e3137323133406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d2c2263656c65726961635f6661696c757265223a7b227175657565223a226661696c696e67222c22617070223a6e756c6c2c22776f726b6572223a22774072656c6561736564222c22657863657074696f6e223a2256616c75654572726f7228274772c3bcc39f652729222c2274726163656261636b223a2254726163656261636b20286d6f737420726563656e742063616c6c206c617374293a5c6e20205461736b207461736b732e6661696c5b61363739356535332d643432322d343862652d393232332d3434353961333263386366395d206f6e20774072656c65617365645c6e56616c75654572726f723a204772c3bcc39f65222c226661696c65645f6d73223a313739393135363531323131302c22657870697265735f6d73223a343935323735363531323131302c22636865636b706f696e7473223a66616c73652c227072696f72697479223a6e756c6c7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c22636f7272656c6174696f6e5f6964223a2261363739356535332d643432322d343862652d393232332d343435396133326338636639222c227265706c795f746f223a22222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e6661696c6564227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2233336633323462392d336165352d346231332d626432622d386136396438663539343966227d7d', '\x5b5b224772c3bcc39f65225d2c7b7d2c7b2263616c6c6261636b73223a6e756c6c2c226572726261636b73223a6e756c6c2c22636861696e223a6e756c6c2c2263686f7264223a6e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (38, NULL, -8086165304504494176, 0, false, 'celeriac.recovery.deskdesk.0d537ed3cae03143', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e6465736b6465736b2e30643533376564336361653033313433227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2264363732666533392d313261392d343935322d613732302d636263623364303065663962227d7d', '\x7b227265636f7264223a7b22776f726b6572223a223061646264313939383937313439343261643464306165643638313736353035222c2273657269616c223a312c22686f73746e616d65223a226465736b4072656c6561736564222c22706c616365223a226162653537346439373565353134653331393531663062336339343163376539222c226c6f73745f6166746572223a353030302c227772697474656e223a313739393135363535332c227374617465223a226f70656e222c227461736b223a7b226c617465223a7b2263616c6c223a226635346462353431336631396562626466333630653163303666336161643438222c226d657373616765223a6e756c6c2c22646561746873223a302c2269735f6c617374223a66616c73652c227265706c795f746f223a6e756c6c7d7d7d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (22, NULL, NULL, 0, false, 'waiting', 'ready', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a20227265616479222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a20227265616479222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a202228277265616479272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137373236406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a20227265616479222c20227265706c795f746f223a202263333237313733622d333961312d336162642d613665342d356337373333356539303236222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a202277616974696e67227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202263356662646434632d646139652d343438302d623761362d636332653539616265373734227d7d', '\x5b5b227265616479225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (23, NULL, NULL, 0, false, 'waiting', 'urgent', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022757267656e74222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022757267656e74222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827757267656e74272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137373236406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022757267656e74222c20227265706c795f746f223a202263333237313733622d333961312d336162642d613665342d356337373333356539303236222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20332c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a202277616974696e67227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202266623830656331382d396436362d346330622d383364342d376262633830643762346461227d7d', '\x5b5b22757267656e74225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (24, '2027-01-05 13:42:10.228807+00', NULL, 0, false, 'waiting', 'due', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022647565222c2022736861646f77223a206e756c6c2c2022657461223a2022323032372d30312d30355431333a34323a31302e3232383830372b30303a3030222c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022647565222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827647565272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137373236406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022647565222c20227265706c795f746f223a202263333237313733622d333961312d336162642d613665342d356337373333356539303236222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a202277616974696e67227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202265656431353331612d383937332d346533362d613439612d376461376139663535633737227d7d', '\x5b5b22647565225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (25, '2126-01-01 00:00:00+00', NULL, 0, false, 'waiting', 'far', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022666172222c2022736861646f77223a206e756c6c2c2022657461223a2022323132362d30312d30315430303a30303a30302b30303a3030222c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022666172222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827666172272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137373236406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022666172222c20227265706c795f746f223a202263333237313733622d333961312d336162642d613665342d356337373333356539303236222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a202277616974696e67227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202230306335663439302d396638612d346436312d393231302d616238626335623236633839227d7d', '\x5b5b22666172225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (26, NULL, NULL, 0, false, 'waiting', 'ab80c2bf-7dfc-445b-b792-7e6336c841ad', NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a227461736b732e6563686f222c226964223a2261623830633262662d376466632d343435622d623739322d376536333336633834316164222c22736861646f77223a6e756c6c2c22657461223a6e756c6c2c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2261623830633262662d376466632d343435622d623739322d376536333336633834316164222c22706172656e745f6964223a6e756c6c2c226172677372657072223a22282772757374272c29222c226b776172677372657072223a227b7d222c226f726967696e223a2267656e3137393231406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c22636f7272656c6174696f6e5f6964223a2261623830633262662d376466632d343435622d623739322d376536333336633834316164222c227265706c795f746f223a22222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2277616974696e67227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2237343663336365332d663066322d346163652d383732342d623166363765363631363432227d7d', '\x5b5b2272757374225d2c7b7d2c7b2263616c6c6261636b73223a6e756c6c2c226572726261636b73223a6e756c6c2c22636861696e223a6e756c6c2c2263686f7264223a6e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (27, '2027-01-05 13:42:11.466044+00', NULL, 0, false, 'waiting', '8a4ddef3-f513-42f0-be73-c9e8f601553a', NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a227461736b732e6563686f222c226964223a2238613464646566332d663531332d343266302d626537332d633965386636303135353361222c22736861646f77223a6e756c6c2c22657461223a22323032372d30312d30355431333a34323a31312e3436363034342b30303a3030222c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2238613464646566332d663531332d343266302d626537332d633965386636303135353361222c22706172656e745f6964223a6e756c6c2c226172677372657072223a22282772757374272c29222c226b776172677372657072223a227b7d222c226f726967696e223a2267656e3137393537406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c22636f7272656c6174696f6e5f6964223a2238613464646566332d663531332d343266302d626537332d633965386636303135353361222c227265706c795f746f223a22222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2277616974696e67227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2262663733343430312d326363342d343764322d616261642d663463363232613065666531227d7d', '\x5b5b2272757374225d2c7b7d2c7b2263616c6c6261636b73223a6e756c6c2c226572726261636b73223a6e756c6c2c22636861696e223a6e756c6c2c2263686f7264223a6e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (28, '2126-01-01 00:00:00+00', NULL, 0, false, 'waiting', 'e7683a33-cacd-46b1-b514-0ba65251e756', NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b226c616e67223a227079222c227461736b223a227461736b732e6563686f222c226964223a2265373638336133332d636163642d343662312d623531342d306261363532353165373536222c22736861646f77223a6e756c6c2c22657461223a22323132362d30312d30315430303a30303a30302b30303a3030222c2265787069726573223a6e756c6c2c2267726f7570223a6e756c6c2c2267726f75705f696e646578223a6e756c6c2c2272657472696573223a302c2274696d656c696d6974223a5b6e756c6c2c6e756c6c5d2c22726f6f745f6964223a2265373638336133332d636163642d343662312d623531342d306261363532353165373536222c22706172656e745f6964223a6e756c6c2c226172677372657072223a22282772757374272c29222c226b776172677372657072223a227b7d222c226f726967696e223a2267656e3137393735406c6f63616c686f7374222c2269676e6f72655f726573756c74223a66616c73652c227265706c616365645f7461736b5f6e657374696e67223a302c227374616d7065645f68656164657273223a6e756c6c2c227374616d7073223a7b7d7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c22636f7272656c6174696f6e5f6964223a2265373638336133332d636163642d343662312d623531342d306261363532353165373536222c227265706c795f746f223a22222c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2277616974696e67227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2266376337393836352d633036622d343437302d616265332d396563623932396332636262227d7d', '\x5b5b2272757374225d2c7b7d2c7b2263616c6c6261636b73223a6e756c6c2c226572726261636b73223a6e756c6c2c22636861696e223a6e756c6c2c2263686f7264223a6e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (29, NULL, NULL, 0, false, 'revoked', 'by-id', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a202262792d6964222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a202262792d6964222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a2022282762792d6964272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137393937406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a202262792d6964222c20227265706c795f746f223a202233653035356237352d336331662d333133612d623661622d356434336236646431323963222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20227265766f6b6564227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202234643937326639362d656636372d346335392d393031382d363365616238376534323762227d7d', '\x5b5b2262792d6964225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (31, NULL, NULL, 0, false, 'revoked', 'unheard', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022756e6865617264222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022756e6865617264222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827756e6865617264272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137393937406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022756e6865617264222c20227265706c795f746f223a202233653035356237352d336331662d333133612d623661622d356434336236646431323963222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20227265766f6b6564227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202261666430323430642d363133372d343037322d613139392d343631316565363534376237227d7d', '\x5b5b22756e6865617264225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (32, NULL, NULL, 0, false, 'revoked', 'spared', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022737061726564222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022737061726564222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827737061726564272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137393937406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022737061726564222c20227265706c795f746f223a202233653035356237352d336331662d333133612d623661622d356434336236646431323963222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20227265766f6b6564227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202239393333393634652d646262332d346430632d626231302d326137356162313938656137227d7d', '\x5b5b22737061726564225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (33, NULL, NULL, 0, false, 'revoked', 'by-stamp', '{"customer
7"}', NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a202262792d7374616d70222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a202262792d7374616d70222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a2022282762792d7374616d70272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137393937406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a205b22637573746f6d6572225d2c20227374616d7073223a207b22637573746f6d6572223a202237227d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a202262792d7374616d70222c20227265706c795f746f223a202233653035356237352d336331662d333133612d623661622d356434336236646431323963222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20227265766f6b6564227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202233663133633266302d393164622d343162362d393635632d393263333037666135336163227d7d', '\x5b5b2262792d7374616d70225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (30, NULL, NULL, 0, false, 'revoked', 'countdown', NULL, '{"celeriac_revoked": true}', '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20227461736b732e6563686f222c20226964223a2022636f756e74646f776e222c2022736861646f77223a206e756c6c2c2022657461223a2022323132362d30312d30315430303a30303a30302b30303a3030222c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022636f756e74646f776e222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20222827636f756e74646f776e272c29222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3137393937406c6f63616c686f7374222c202269676e6f72655f726573756c74223a206e756c6c2c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022636f756e74646f776e222c20227265706c795f746f223a202233653035356237352d336331662d333133612d623661622d356434336236646431323963222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20227265766f6b6564227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202231336531326436632d303932642d343531342d393262392d386135623563363830363834227d7d', '\x5b5b22636f756e74646f776e225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (35, '2126-01-01 00:00:00+00', NULL, 0, false, 'desk', 'far', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20226465736b2e77616974222c20226964223a2022666172222c2022736861646f77223a206e756c6c2c2022657461223a2022323132362d30312d30315430303a30303a30302b30303a3030222c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a2022666172222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20225b27666172275d222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3138353132406c6f63616c686f7374222c202269676e6f72655f726573756c74223a2066616c73652c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a2022666172222c20227265706c795f746f223a202238396263656262662d333434322d333361382d383965632d633934656335396632623535222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20226465736b227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202236613032616366392d303532322d343764322d623435652d333361666236323135626637227d7d', '\x5b5b22666172225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (34, NULL, -5574174179866824405, 0, false, 'desk', 'running', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20226465736b2e77616974222c20226964223a202272756e6e696e67222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a202272756e6e696e67222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20225b2772756e6e696e67275d222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3138353132406c6f63616c686f7374222c202269676e6f72655f726573756c74223a2066616c73652c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a202272756e6e696e67222c20227265706c795f746f223a202238396263656262662d333434322d333361382d383965632d633934656335396632623535222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20226465736b227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202230623936646133342d633333362d346237312d396465362d336366643034613730393630227d7d', '\x5b5b2272756e6e696e67225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (36, NULL, -5574174179866824405, 0, false, 'desk', 'reserved', NULL, NULL, '\x7b22626f6479223a2022222c2022636f6e74656e742d656e636f64696e67223a20227574662d38222c2022636f6e74656e742d74797065223a20226170706c69636174696f6e2f6a736f6e222c202268656164657273223a207b226c616e67223a20227079222c20227461736b223a20226465736b2e77616974222c20226964223a20227265736572766564222c2022736861646f77223a206e756c6c2c2022657461223a206e756c6c2c202265787069726573223a206e756c6c2c202267726f7570223a206e756c6c2c202267726f75705f696e646578223a206e756c6c2c202272657472696573223a20302c202274696d656c696d6974223a205b6e756c6c2c206e756c6c5d2c2022726f6f745f6964223a20227265736572766564222c2022706172656e745f6964223a206e756c6c2c20226172677372657072223a20225b277265736572766564275d222c20226b776172677372657072223a20227b7d222c20226f726967696e223a202267656e3138353132406c6f63616c686f7374222c202269676e6f72655f726573756c74223a2066616c73652c20227265706c616365645f7461736b5f6e657374696e67223a20302c20227374616d7065645f68656164657273223a206e756c6c2c20227374616d7073223a207b7d7d2c202270726f70657274696573223a207b22636f7272656c6174696f6e5f6964223a20227265736572766564222c20227265706c795f746f223a202238396263656262662d333434322d333361382d383965632d633934656335396632623535222c202264656c69766572795f6d6f6465223a20322c20227072696f72697479223a20302c202264656c69766572795f696e666f223a207b2265786368616e6765223a2022222c2022726f7574696e675f6b6579223a20226465736b227d2c2022626f64795f656e636f64696e67223a2022626173653634222c202264656c69766572795f746167223a202266646263626666372d666162312d346238652d393162312d343539666333373939333466227d7d', '\x5b5b227265736572766564225d2c207b7d2c207b2263616c6c6261636b73223a206e756c6c2c20226572726261636b73223a206e756c6c2c2022636861696e223a206e756c6c2c202263686f7264223a206e756c6c7d5d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (83, NULL, NULL, 0, false, 'celeriac.recovery.crmcrm.6da2d46d241937f5', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a312c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e63726d63726d2e36646132643436643234313933376635227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2235656462623732392d346139662d343835342d623337612d323364316430376139393730227d7d', '\x7b22686561727462656174223a7b22776f726b6572223a223139316565656638656530623434626439386638303738393332656135303131222c226e756d626572223a372c226e6577657374223a312c226f70656e223a5b315d2c226d61726b223a22313739393135363530322e3331353739382d313739393135363531302e343537373530222c2269735f647261696e696e67223a66616c73657d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (65, NULL, NULL, 0, true, 'celeriac.recovery.crmcrm.6da2d46d241937f5', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e63726d63726d2e36646132643436643234313933376635227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2237353465383039352d663865612d343232342d623434342d353031393334313639646332227d7d', '\x7b227265636f7264223a7b22776f726b6572223a223139316565656638656530623434626439386638303738393332656135303131222c2273657269616c223a312c22686f73746e616d65223a22774072656c6561736564222c22706c616365223a226162653537346439373565353134653331393531663062336339343163376539222c226c6f73745f6166746572223a373030302c22646561645f6166746572223a3330303030302c227772697474656e223a313739393135363537342c227374617465223a226f70656e222c227461736b223a7b226c617465223a7b2263616c6c223a223962653135366238353036336438336231633431613333326631313339323632222c226d657373616765223a223133333636336465353661333032636237663837333062663630316136616530222c22646561746873223a302c2269735f6c617374223a66616c73652c227265706c795f746f223a6e756c6c7d7d7d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (80, NULL, NULL, 0, true, 'celeriac.recovery.crmcrm.6da2d46d241937f5', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a312c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e63726d63726d2e36646132643436643234313933376635227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2265353462643162322d343438652d343735642d626331362d383139396332636438393466227d7d', '\x7b22686561727462656174223a7b22776f726b6572223a223139316565656638656530623434626439386638303738393332656135303131222c226e756d626572223a362c226e6577657374223a312c226f70656e223a5b315d2c226d61726b223a22313739393135363530322e3331353739382d313739393135363531302e343537373530222c2269735f647261696e696e67223a66616c73657d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (94, NULL, -5292599657121019283, 0, false, 'celeriac.recovery.hellolost.0cd39482f44f5c42', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b22636f6d7072657373696f6e223a226170706c69636174696f6e2f782d677a6970227d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e68656c6c6f6c6f73742e30636433393438326634346635633432227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2232343437316537382d643734312d343139382d396235332d306631386532613462636565227d7d', '\x789c9553db6edb300cfd173d6d40b2d9f125769f061458d762eb1e062cbda43064894e94c89227c975bc20ff3e4a0996656f3560c3240fc9c3db9e1860da7072b52783365b30e48af00cf82cab594d0b9e164556975954b0194b53dae445c2c9845830824a72359b90b5b64ed116d071f8644002b5e0219da4cc2b690dd93ce5e53c832c4e2189cb2c6ea23a61651ab33994089518a2a28df3d9e3288a266430c2395028cecb32cef2ac44a575d4f988ba43cb84386ab79e37502347fff3ab87dedb7d38b4837a058958d4ec97a4d67c5c92ab2559c4f6f7c38fddbcc1f7b6bd5fd7373bf1b8b8376cbccd6bf5d3d6d783787ab81b1fdbcf1b9a7c13dfdb2cae6f068b58fdb890fdeda6ebf96267bf5edf6de84d393e5d9ffcbec47c49264bc2b442ea6e0a8a692ed42a64ed5d332d2ecc6eec209868d749c1a8135a7ddc58ad026a0d9483b10840ee929ea2746330faca83ec7fec072b01ba60103ca8e738b19816cd344a59334d69319fd6318ba7394b921c6a56947914f0764db91ed047f552a20c8efe23ec3a61c09e152ba3fbee3fb1128ac3eeac34e08c084e91272a5a90a2150ee5e780f09f178fd3da556fa5db51839d3bba9df251b3b2063a1302bd4b26ef03703b5ce8f787a0d546ac840a9a15a8b82c66c927a919957e858ffd5b296da0c2aa7be93937545a0855856de6956f78a5c0bae35c7d8db8956d87a6f3c44ed482214cf070f0e40deea271c7e6e0503976e615cc58b59afb459885dd3078416115dedc1ccf71ac9c0e5e41f33783508d3e26851d5be332c1198443f4c5545b389e870cbdf084fdc554174b5ce369e7e9656c4757a76087031e9db0d5b0d6128fce991e26440170eb8fd33aec2c9ee28c477911455952f0a44cd9ec74c888797e39f8e70f1cd18101');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (105, NULL, -8086165304504494176, 0, false, 'celeriac.recovery.deskdesk.0d537ed3cae03143', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a312c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e6465736b6465736b2e30643533376564336361653033313433227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2233626431643336362d313336362d343264342d393966612d356364633262303430363734227d7d', '\x7b22686561727462656174223a7b22776f726b6572223a223061646264313939383937313439343261643464306165643638313736353035222c226e756d626572223a34302c226e6577657374223a312c226f70656e223a5b315d2c226d61726b223a22313739393135363530322e3331353739382d313739393135363531302e343537373530222c2269735f647261696e696e67223a66616c73657d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (108, NULL, -5292599657121019283, 0, false, 'celeriac.recovery.hellolost.0cd39482f44f5c42', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b7d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a312c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e68656c6c6f6c6f73742e30636433393438326634346635633432227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2265373163316438352d653762642d343934392d623930612d353133383032313332653966227d7d', '\x7b22686561727462656174223a7b22776f726b6572223a226435656432356263626138643438383562393530386332633434616636383364222c226e756d626572223a31352c226e6577657374223a322c226f70656e223a5b312c325d2c226d61726b223a22313739393135363530322e3331353739382d313739393135363531302e343537373530222c2269735f647261696e696e67223a66616c73657d7d');
INSERT INTO celeriac.message OVERRIDING SYSTEM VALUE VALUES (90, NULL, -5292599657121019283, 0, false, 'celeriac.recovery.hellolost.0cd39482f44f5c42', NULL, NULL, NULL, '\x7b22626f6479223a22222c22636f6e74656e742d656e636f64696e67223a227574662d38222c22636f6e74656e742d74797065223a226170706c69636174696f6e2f6a736f6e222c2268656164657273223a7b22636f6d7072657373696f6e223a226170706c69636174696f6e2f782d677a6970227d2c2270726f70657274696573223a7b2264656c69766572795f6d6f6465223a322c227072696f72697479223a302c2264656c69766572795f696e666f223a7b2265786368616e6765223a22222c22726f7574696e675f6b6579223a2263656c65726961632e7265636f766572792e68656c6c6f6c6f73742e30636433393438326634346635633432227d2c22626f64795f656e636f64696e67223a22626173653634222c2264656c69766572795f746167223a2235323466366134362d333533372d346261382d616230312d626338323935346139303666227d7d', '\x789c9553db8eda3010fd173fb512b4098921e169ab95badd55bb7da854f6c22a72e209181c3bb59d0d29e2df3b36a894be6da444999933f7337b62a0d28693f99ef4da6cc19039e114f8849655c9329e66192d731a65d5a44a53564fb3849311b1600493641e8fc85a5ba75803e8d85f1990c02c78482b59e595ac043a4b793ea340e3149238a7711d954995a77135831ca1124314ac763e7b1c45d188f44638070ac5599ec7744a73545ac79c8fa85bb48c886376ebeb0666e4e07f7e75d079bb0f877650af20118b9afd92949a0f4b325f92456c7fdf6f3ef50f3f76b31adfdbe67e5ddeecc4e3e2de54c3edb4543f6d79dd8ba787bbe1b1f9bc61c937f1bda17179d35bc4eac785ec6e376dc7173bfbf5fa6ec36ef2e1e9fae4f725e64b325a924a2b2cdf8d41559a0bb50a993b578fb30bb31b5a0826d6b65254cc09ad3e6eac5601b506c6c1580460fd929da2b44330faee83ec7fec072b01da60103ca8f36c42635ec763466b3a4e71e2e3729627633acba26402b88d9805bc5d33ae7bf4519d94288363ff08bb5618b067c5cae8aefd4f2c84e2b03b2b0d38238253e40b150d48d10887f27340f8cf8bc769ed8ab796db3283933bba9df231b3b2065a1302bd4ba648a0f701bbed2f4cfb43d06a23564205cd0a549ccff2e995d415939ec9c711ae94365060e39df465d74c5a088d0552f3c2cfbc5060dd71b5be4d2467d3a2e9bcb45375c110967838f8fa0d52d2b8e37c70af1c87f30a66281acd3d1726811e060f29b0e1cdf3f1350e85d3c12b68fe6610aad6c7a4b0abd6c8273883708fbe99620bc72b916116be607f38c5058f4bbcf0697a19dbb1d529d8e180b7276cd1afb5c4db73a683115100dcfa1bb50e278b1739e1d1348b229a643cc9d36a72ba67c43cbf1cfcf307458081f5');
INSERT INTO celeriac.owner VALUES (-5574174179866824405, '2027-01-05 13:43:12.831629+00', '00:00:07.5', '00:00:07.5', false, true, '2027-01-05 13:41:42.315798+00', 'abe574d975e514e31951f0b3c941c7e9', '074f7024fffa455aa42f7eac2dd3f7d5');
INSERT INTO celeriac.owner VALUES (-8086165304504494176, '2027-01-05 13:43:11.528842+00', '00:00:07.5', '00:00:07.5', false, true, '2027-01-05 13:41:42.315798+00', 'abe574d975e514e31951f0b3c941c7e9', '074f7024fffa455aa42f7eac2dd3f7d5');
INSERT INTO celeriac.owner VALUES (-5292599657121019283, '2027-01-05 13:43:11.781923+00', '00:00:07.5', '00:00:07.5', false, true, '2027-01-05 13:41:42.315798+00', 'abe574d975e514e31951f0b3c941c7e9', 'd004ccdbd6ba486f9429c6e85dbe376e');
INSERT INTO celeriac.owner VALUES (-7730071882289041506, '2027-01-05 13:43:12.071031+00', '00:00:07.5', '00:00:07.5', false, true, '2027-01-05 13:41:42.315798+00', 'abe574d975e514e31951f0b3c941c7e9', 'd004ccdbd6ba486f9429c6e85dbe376e');
INSERT INTO celeriac.queue VALUES ('again', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('lost', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('celeriac.recovery.crmcrm.6da2d46d241937f5', false, false, NULL, 0, NULL, '336:00:00', '2027-01-19 13:43:09.541376+00');
INSERT INTO celeriac.queue VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', false, false, NULL, 0, NULL, '336:00:00', NULL);
INSERT INTO celeriac.queue VALUES ('failing', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('celeriac.failed', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('celery', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('lists', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('sums', false, false, NULL, 5, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('texts', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('waiting', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('revoked', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('idle', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('desk@released.celery.pidbox', true, true, NULL, 0, '00:05:00', '00:00:10', NULL);
INSERT INTO celeriac.queue VALUES ('desk', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.queue VALUES ('celeriac.recovery.deskdesk.0d537ed3cae03143', false, false, NULL, 0, NULL, '336:00:00', NULL);
INSERT INTO celeriac.queue VALUES ('w@released.celery.pidbox', true, true, NULL, 0, '00:05:00', '00:00:10', NULL);
INSERT INTO celeriac.queue VALUES ('crm', false, false, NULL, 0, NULL, NULL, NULL);
INSERT INTO celeriac.revocation VALUES ('by-id', '2122-01-29 19:02:16.749772+00');
INSERT INTO celeriac.revocation VALUES ('countdown', '2122-01-29 19:02:16.749772+00');
INSERT INTO celeriac.revocation VALUES ('customer
7', '2122-01-29 19:02:18.113822+00');
INSERT INTO celeriac.revocation VALUES ('unheard', '2122-01-29 19:02:20.88963+00');
INSERT INTO celeriac.stamp VALUES ('c2eca4987702429ca579ecf457863f62', 0, '2027-01-06 13:42:39.749612+00');
INSERT INTO celeriac.sweep VALUES (true, '2027-01-05 13:41:50.45775+00', '2027-01-05 13:43:12.531167+00', '2027-01-05 13:42:28.518025+00', '00:00:00.004', '2027-01-05 13:43:12.531415+00', '00:00:00.000323');
INSERT INTO celeriac.version VALUES (1, 1);
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:11.576713+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:11.77783+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:11.980013+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:12.183858+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:12.390251+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.deskdesk.0d537ed3cae03143', '2027-01-05 13:43:12.536541+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:12.589182+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:12.795279+00');
INSERT INTO celeriac.wakeup VALUES ('celeriac.recovery.hellolost.0cd39482f44f5c42', '2027-01-05 13:43:13.003315+00');
SELECT pg_catalog.setval('celeriac.limit_flush', 1, true);
SELECT pg_catalog.setval('celeriac.limit_serial', 7, true);
SELECT pg_catalog.setval('celeriac.message_id_seq', 108, true);
SELECT pg_catalog.setval('celeriac.transient_message_id_seq', 4, true);
ALTER TABLE ONLY celeriac.binding
    ADD CONSTRAINT binding_pkey PRIMARY KEY (exchange, routing_key, queue);
ALTER TABLE ONLY celeriac.consumer
    ADD CONSTRAINT consumer_pkey PRIMARY KEY (queue, owner, session);
ALTER TABLE ONLY celeriac.exchange
    ADD CONSTRAINT exchange_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.ledger_note
    ADD CONSTRAINT ledger_note_pkey PRIMARY KEY (ledger, digest);
ALTER TABLE ONLY celeriac.ledger
    ADD CONSTRAINT ledger_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.ledger_row
    ADD CONSTRAINT ledger_row_pkey PRIMARY KEY (ledger, digest);
ALTER TABLE ONLY celeriac.limit_adoption
    ADD CONSTRAINT limit_adoption_pkey PRIMARY KEY (own);
ALTER TABLE ONLY celeriac.limit_broker
    ADD CONSTRAINT limit_broker_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.limit_client
    ADD CONSTRAINT limit_client_pkey PRIMARY KEY (id, number);
ALTER TABLE ONLY celeriac.limit_clock
    ADD CONSTRAINT limit_clock_pkey PRIMARY KEY (tick);
ALTER TABLE ONLY celeriac.limit_entry
    ADD CONSTRAINT limit_entry_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.limit_known
    ADD CONSTRAINT limit_known_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.limit_lane
    ADD CONSTRAINT limit_lane_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.limit_lock
    ADD CONSTRAINT limit_lock_pkey PRIMARY KEY (key);
ALTER TABLE ONLY celeriac.limit_memo
    ADD CONSTRAINT limit_memo_pkey PRIMARY KEY (key);
ALTER TABLE ONLY celeriac.limit_message
    ADD CONSTRAINT limit_message_pkey PRIMARY KEY (entry);
ALTER TABLE ONLY celeriac.limit_permit
    ADD CONSTRAINT limit_permit_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.limit_ready
    ADD CONSTRAINT limit_ready_pkey PRIMARY KEY (source, rate);
ALTER TABLE ONLY celeriac.limit_source
    ADD CONSTRAINT limit_source_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.limit_start
    ADD CONSTRAINT limit_start_pkey PRIMARY KEY (rate, seconds);
ALTER TABLE ONLY celeriac.limit_version
    ADD CONSTRAINT limit_version_pkey PRIMARY KEY (number);
ALTER TABLE ONLY celeriac.message
    ADD CONSTRAINT message_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.owner
    ADD CONSTRAINT owner_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.queue
    ADD CONSTRAINT queue_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.revocation
    ADD CONSTRAINT revocation_pkey PRIMARY KEY (key);
ALTER TABLE ONLY celeriac.shortcut
    ADD CONSTRAINT shortcut_pkey PRIMARY KEY (queue, made_at);
ALTER TABLE ONLY celeriac.stamp
    ADD CONSTRAINT stamp_pkey PRIMARY KEY (name);
ALTER TABLE ONLY celeriac.sweep
    ADD CONSTRAINT sweep_pkey PRIMARY KEY (id);
ALTER TABLE ONLY celeriac.transient_message
    ADD CONSTRAINT transient_message_pkey PRIMARY KEY (queue, id);
ALTER TABLE ONLY celeriac.version
    ADD CONSTRAINT version_pkey PRIMARY KEY (number);
ALTER TABLE ONLY celeriac.wakeup
    ADD CONSTRAINT wakeup_pkey PRIMARY KEY (queue, sent_at);
CREATE INDEX binding_pattern ON celeriac.binding USING btree (exchange) WHERE (pattern IS NOT NULL);
CREATE INDEX binding_queue ON celeriac.binding USING btree (queue);
CREATE INDEX consumer_owner ON celeriac.consumer USING btree (owner);
CREATE INDEX limit_client_lease ON celeriac.limit_client USING btree (lease);
CREATE INDEX limit_entry_group ON celeriac.limit_entry USING btree (lane, source, rate, place) WHERE ((permit IS NULL) AND (lane IS NOT NULL));
CREATE INDEX limit_entry_lane ON celeriac.limit_entry USING btree (lane, place) WHERE ((permit IS NULL) AND (lane IS NOT NULL));
CREATE INDEX limit_entry_runner ON celeriac.limit_entry USING btree (unique_key) WHERE ((unique_key IS NOT NULL) AND (worker <> ''::text));
CREATE INDEX limit_known_kept ON celeriac.limit_known USING btree (kept);
CREATE INDEX limit_lane_review ON celeriac.limit_lane USING btree (review) WHERE (review IS NOT NULL);
CREATE INDEX limit_lane_turn ON celeriac.limit_lane USING btree (source, rate, turn) WHERE (turn IS NOT NULL);
CREATE INDEX limit_lock_kept ON celeriac.limit_lock USING btree (kept) WHERE (kept IS NOT NULL);
CREATE INDEX limit_lock_task ON celeriac.limit_lock USING hash (task_id);
CREATE INDEX limit_memo_kept ON celeriac.limit_memo USING btree (kept);
CREATE INDEX limit_permit_client ON celeriac.limit_permit USING btree (client);
CREATE INDEX limit_ready_due ON celeriac.limit_ready USING btree (source, due, rate) WHERE (due IS NOT NULL);
CREATE INDEX limit_retry_client ON celeriac.limit_retry USING btree (client, term) WHERE (client IS NOT NULL);
CREATE INDEX limit_retry_kept ON celeriac.limit_retry USING btree (kept);
CREATE INDEX limit_retry_task ON celeriac.limit_retry USING hash (task_id);
CREATE INDEX limit_start_kept ON celeriac.limit_start USING btree (kept);
CREATE INDEX message_held ON celeriac.message USING btree (owner) WHERE (owner IS NOT NULL);
CREATE INDEX message_ready ON celeriac.message USING btree (queue, priority DESC, id) WHERE ((owner IS NULL) AND (due_at IS NULL));
CREATE INDEX message_waiting ON celeriac.message USING btree (queue, due_at) WHERE ((due_at IS NOT NULL) AND (queue IS NOT NULL));
CREATE INDEX message_waiting_stamps ON celeriac.message USING gin (stamps) WHERE ((due_at IS NOT NULL) AND (stamps IS NOT NULL));
CREATE INDEX message_waiting_task ON celeriac.message USING btree (task_id) WHERE ((due_at IS NOT NULL) AND (task_id IS NOT NULL));
CREATE INDEX owner_place ON celeriac.owner USING btree (place) WHERE (place IS NOT NULL);
CREATE INDEX queue_ending ON celeriac.queue USING btree (ends_at) WHERE (ends_at IS NOT NULL);
CREATE INDEX queue_exclusive ON celeriac.queue USING btree (exclusive_to) WHERE (exclusive_to IS NOT NULL);
CREATE INDEX revocation_expiry ON celeriac.revocation USING btree (expires_at);
CREATE INDEX transient_message_expiry ON celeriac.transient_message USING btree (expires_at);
