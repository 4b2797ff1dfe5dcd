-- A revoke deletes no task, because a worker has to store its state. A claim adds the header celeriac_revoked instead.
--
-- A caller's transaction must lock nothing that a worker needs. So its write "revoke" only adds a row to pending_revoke, which counts
-- from the commit on. Its sender or the next sweep then *settles* it: that does the rest of a revoke, and tells the workers.
--
--   id, lifetime
--   ledger, millis, always    as for add_note; the write's envelope is the note
--   request                   the facts of a batch with the command for the workers; the write's body has its bytes

-- The key of a task's id. An index cannot hold a long one.
CREATE OR REPLACE FUNCTION @schema@.id_key(_id text) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN octet_length(_id) > 1000 THEN encode(sha256(convert_to(_id, 'UTF8')), 'hex') ELSE _id END
$$;

CREATE OR REPLACE FUNCTION @schema@.id_keys(_ids text[]) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(SELECT @schema@.id_key(id) FROM unnest(_ids) AS id)
$$;

-- The keys of a list of pairs of a header and one of its stamps, which is a text or an integer. Only these keys have a line break.
-- The stamp celeriac_workflow is the id of a workflow, and has the key of that id.
CREATE OR REPLACE FUNCTION @schema@.stamp_keys(_stamps jsonb) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(
        SELECT CASE WHEN pair ->> 0 = 'celeriac_workflow' THEN @schema@.id_key(pair ->> 1)
            WHEN @schema@.id_key(key) = key THEN key ELSE E'\n' || @schema@.id_key(key) END
        FROM jsonb_array_elements(_stamps) AS pair,
            concat(pair ->> 0, CASE jsonb_typeof(pair -> 1) WHEN 'string' THEN E'\n' ELSE E'\n\n' END, pair ->> 1) AS key)
$$;

CREATE OR REPLACE FUNCTION @schema@.is_revoked(_task_id text, _stamps text[]) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- In this form, the time cannot choose the index.
    RETURN EXISTS (SELECT FROM @schema@.revocation WHERE key = ANY (_stamps || _task_id) AND expires_at - now() > interval '0')
        OR EXISTS (SELECT FROM @schema@.pending_revoke WHERE key = ANY (_stamps || _task_id));
END
$$;

CREATE OR REPLACE FUNCTION @schema@.flagged(_headers jsonb) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(_headers, '{}') || '{"celeriac_revoked": true}'
$$;

-- Like flagged. The header's value is "workflow" if that of the task is revoked.
CREATE OR REPLACE FUNCTION @schema@.flagged_by(_headers jsonb, _stamps text[]) RETURNS jsonb LANGUAGE sql AS $$
    SELECT @schema@.flagged(_headers) || CASE
        WHEN @schema@.is_revoked(NULL, ARRAY(SELECT key FROM unnest(_stamps) AS key WHERE strpos(key, E'\n') = 0))
        THEN '{"celeriac_revoked": "workflow"}' ELSE '{}' END::jsonb
$$;

-- Revokes the keys of ids and stamps for so many seconds. Their countdowns become due, since they may be longer than that.
-- It returns the queues of these.
CREATE OR REPLACE FUNCTION @schema@.revoke_keys(_keys text[], _lifetime float8) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    queues text[];
BEGIN
    INSERT INTO @schema@.revocation AS known
    SELECT DISTINCT key, now() + make_interval(secs => least(_lifetime, 3e9)) FROM unnest(_keys) AS key WHERE key <> '' ORDER BY key
    ON CONFLICT (key) DO UPDATE SET expires_at = greatest(known.expires_at, excluded.expires_at);
    -- The index of stamps has no other kind of scan.
    PERFORM set_config('enable_bitmapscan', 'on', true);
    WITH released AS (
        UPDATE @schema@.message SET due_at = NULL, added_headers = @schema@.flagged_by(added_headers, stamps) WHERE id = ANY (
            ARRAY(SELECT id FROM @schema@.message WHERE task_id = ANY (array_remove(_keys, '')) AND due_at IS NOT NULL FOR UPDATE SKIP LOCKED)
            || ARRAY(SELECT id FROM @schema@.message WHERE stamps && _keys AND due_at IS NOT NULL FOR UPDATE SKIP LOCKED))
        RETURNING queue
    )
    SELECT array_agg(queue) INTO queues FROM released;
    RETURN queues;
END
$$;

CREATE OR REPLACE PROCEDURE @schema@.revoke(_keys text[], _lifetime float8) LANGUAGE plpgsql AS $$
DECLARE
    queues text[];
BEGIN
    CALL @schema@.sweep_if_due();
    CALL @schema@.next_transaction(true);
    queues := @schema@.revoke_keys(_keys, _lifetime);
    CALL @schema@.commit_and_wake(@schema@.wakeup_names(queues));
END
$$;

-- A sender waits for it, so it leaves the rest to the next sweep after a while.
CREATE OR REPLACE PROCEDURE @schema@.settle_revokes() LANGUAGE plpgsql AS $$
DECLARE
    deadline timestamptz := clock_timestamp() + interval '200 ms';
    one @schema@.pending_revoke;
    queues text[];
BEGIN
    WHILE clock_timestamp() < deadline AND EXISTS (SELECT FROM @schema@.pending_revoke) LOOP
        CALL @schema@.next_transaction(true);
        queues := '{}';
        -- As in revoke_keys, the keys are locked in their order.
        FOR one IN SELECT * FROM @schema@.pending_revoke ORDER BY key LIMIT 100 FOR UPDATE SKIP LOCKED LOOP
            DELETE FROM @schema@.pending_revoke WHERE (key, id) = (one.key, one.id);
            queues := queues || @schema@.revoke_keys(ARRAY[one.key], (one.facts -> 'lifetime')::float8)
                || (@schema@.apply_batch((one.facts ->> 'request')::jsonb, one.request, NULL)).urgent;
            PERFORM @schema@.add_note(one.facts ->> 'ledger', one.note, (one.facts -> 'millis')::bigint, (one.facts -> 'always')::boolean);
        END LOOP;
        EXIT WHEN NOT FOUND;
        CALL @schema@.commit_and_wake(@schema@.wakeup_names(queues));
    END LOOP;
END
$$;

-- Lets the ids with these keys run again. The empty key stands for all ids, and leaves the stamps.
CREATE OR REPLACE PROCEDURE @schema@.undo_revoke(_keys text[]) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    IF '' = ANY (_keys) THEN
        DELETE FROM @schema@.revocation WHERE key > '' AND strpos(key, E'\n') = 0;
    ELSE
        DELETE FROM @schema@.revocation WHERE key = ANY (_keys);
    END IF;
END
$$;
