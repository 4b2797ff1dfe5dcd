-- Besides messages, a batch (`broker/sending.sql`) can have *writes* to the result store. They are made in their order. The fact
-- "write" has their kind, "id" names a task or a group, and "expires" has a lifetime in seconds, or null for no end.
--
--   write          further facts          envelope    body
--   state          state, queue           details     Celery's dict    with "is_delayed", it may have been overtaken
--   expect                                details                      announces a task that is not sent yet
--   forget
--   failed         those of a message     its own     its own          keeps it with the state FAILURE
--   group                                             Celery's dict
--   forget_group
--   chord          opens, size, added                                  all are optional
--   part           chord, index                       Celery's dict
--   chord_done
--   start          run, and a run's       details                      `broker/ends.sql` describes a run
--   stop           run
--   revoke                                                             `broker/revokes.sql` describes it
--
-- The *details* are JSON, or empty to keep the earlier ones. They have the headers task, retries, parent_id, root_id, group, argsrepr
-- and kwargsrepr, and then worker, args, kwargs and error. Each is optional. A state with the fact "adds_details" keeps the earlier
-- ones that it lacks.

CREATE OR REPLACE FUNCTION @schema@.is_final(_state text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT _state IN ('SUCCESS', 'FAILURE', 'REVOKED')
$$;

CREATE OR REPLACE FUNCTION @schema@.in_seconds(_seconds jsonb) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT now() + make_interval(secs => CASE WHEN jsonb_typeof(_seconds) = 'number' THEN least(_seconds::float8, 3e9) END)
$$;

-- Returns the key. _run has the facts of the run whose end makes this write, if there is one.
CREATE OR REPLACE FUNCTION @schema@.write_state(_facts jsonb, _details bytea, _meta bytea, _run jsonb) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    own jsonb := CASE WHEN _run -> 'id' = _facts -> 'id' THEN _run END;
    new @schema@.result;
BEGIN
    new.id := @schema@.id_key(_facts ->> 'id');
    new.stored_at := clock_timestamp();
    new.expires_at := @schema@.in_seconds(_facts -> 'expires');
    new.sent_at := @schema@.time_of((own -> 'message')::bigint);
    new.state := _facts ->> 'state';
    new.started_at := new.stored_at - CASE WHEN new.state = 'STARTED' THEN 0 ELSE (own -> 'age')::float8 END * interval '1 s';
    new.queue := coalesce(own, _facts) ->> 'queue';
    new.details := _details;
    new.meta := _meta;
    -- Most states are the first of their task, and the statement below takes longer to start than this one to run.
    INSERT INTO @schema@.result VALUES (new.*) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        RETURN new.id;
    END IF;
    INSERT INTO @schema@.replaced_state
    SELECT id, stored_at, now() + interval '1 min', meta FROM @schema@.result
    WHERE id = new.id AND NOT @schema@.is_final(state) AND @schema@.task_of(new.id) = new.id
    ON CONFLICT DO NOTHING;
    INSERT INTO @schema@.result AS old VALUES (new.*)
    ON CONFLICT (id) DO UPDATE SET
        stored_at = excluded.stored_at, expires_at = excluded.expires_at, sent_at = coalesce(excluded.sent_at, old.sent_at),
        started_at = coalesce(excluded.started_at, old.started_at), state = excluded.state, queue = coalesce(excluded.queue, old.queue),
        details = coalesce(
            CASE WHEN _facts ? 'adds_details' THEN convert_to((@schema@.json_of(old.details) || @schema@.json_of(_details))::text, 'UTF8') END,
            nullif(excluded.details, ''), old.details),
        meta = excluded.meta, facts = NULL, envelope = NULL, body = NULL
    -- As in Celery, a success stays. A RETRY may come after the outcome of its retry, and so may a delayed state.
    WHERE (old.state = 'SUCCESS'
        OR (excluded.state = 'RETRY' OR _facts ? 'is_delayed') AND @schema@.is_final(old.state) AND NOT @schema@.is_final(excluded.state)
    ) IS NOT TRUE OR @schema@.has_expired(old);
    RETURN new.id;
END
$$;

-- Makes a write of any other kind.
CREATE OR REPLACE FUNCTION @schema@.write(_facts jsonb, _envelope bytea, _body bytea) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    key text := @schema@.id_key(_facts ->> 'id');
BEGIN
    CASE _facts ->> 'write'
    WHEN 'part' THEN
        PERFORM @schema@.count_part(@schema@.id_key(_facts ->> 'chord'), key, _facts, _body);
    WHEN 'start' THEN
        INSERT INTO @schema@.run VALUES (
            (_facts -> 'run')::bigint, @schema@.time_of((_facts -> 'message')::bigint),
            clock_timestamp() - (_facts -> 'age')::float8 * interval '1 s', (_facts -> 'is_early')::boolean, key, _facts ->> 'queue',
            _facts ->> 'process', _envelope)
        ON CONFLICT DO NOTHING;
    WHEN 'stop' THEN
        DELETE FROM @schema@.run WHERE id = (_facts -> 'run')::bigint;
    WHEN 'expect' THEN
        -- It lasts as long as an open chord, because the earlier steps may wait for long.
        INSERT INTO @schema@.result (id, stored_at, expires_at, sent_at, details, meta) VALUES (
            key, clock_timestamp(), CASE WHEN _facts ->> 'expires' IS NOT NULL THEN @schema@.open_until(_facts) END, clock_timestamp(),
            _envelope, '')
        ON CONFLICT DO NOTHING;
    WHEN 'forget' THEN
        DELETE FROM @schema@.result WHERE id = key;
        DELETE FROM @schema@.replaced_state WHERE id = key;
    WHEN 'failed' THEN
        UPDATE @schema@.result SET facts = _facts - '{write, id}'::text[], envelope = _envelope, body = _body
        WHERE id = key AND state = 'FAILURE';
    WHEN 'group' THEN
        INSERT INTO @schema@.saved_group VALUES (key, @schema@.in_seconds(_facts -> 'expires'), _body)
        ON CONFLICT (id) DO UPDATE SET expires_at = excluded.expires_at, meta = excluded.meta;
    WHEN 'forget_group' THEN
        DELETE FROM @schema@.saved_group WHERE id = key;
    WHEN 'chord' THEN
        PERFORM @schema@.write_chord(key, _facts);
    WHEN 'revoke' THEN
        INSERT INTO @schema@.pending_revoke VALUES (key, @schema@.new_id(), _facts, _envelope, _body);
    WHEN 'chord_done' THEN
        PERFORM @schema@.close_chord(key, _facts);
    END CASE;
END
$$;

-- Makes a batch of writes in a transaction of its own. It answers with the chords whose bodies the caller has to send now.
CREATE OR REPLACE PROCEDURE @schema@.store_all(_writes text, _bytes bytea, INOUT completed text[] DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
    writes jsonb := _writes;
    may_complete boolean;
    stored record;
BEGIN
    CALL @schema@.sweep_if_due();
    CALL @schema@.next_transaction(true);
    IF writes @> '[{"write": "part"}]' THEN
        may_complete := @schema@.lock_chords(writes);
    END IF;
    stored := @schema@.apply_batch(writes, _bytes, NULL);
    completed := CASE WHEN may_complete THEN @schema@.completed_chords(writes) ELSE '{}' END;
    CALL @schema@.commit_and_wake_all(@schema@.wakeup_names(stored.urgent), stored.results);
END
$$;
