-- With the rights of its owner, so that a role needs none on the sequence.
CREATE FUNCTION @schema@.last_id() RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT last_value FROM @schema@.message_id_seq
$$;

-- Locks the next ready messages of a queue: at most _room, and no further one once they have _budget bytes.
--
-- An old snapshot keeps every claimed row in the index, where each claim would have to pass them all. So a claim that has
-- passed many leaves a shortcut for ten times as long as that takes. Until then, a message that returns, becomes due or is
-- committed late waits behind newer ones.
CREATE FUNCTION @schema@.pick(_queue text, _room integer, _budget bigint, OUT picked bigint[], OUT bytes bigint)
LANGUAGE plpgsql AS $$
DECLARE
    start @schema@.shortcut;
    passed bigint;
BEGIN
    SELECT * INTO start FROM @schema@.shortcut WHERE queue = _queue ORDER BY made_at DESC LIMIT 1;
    -- Only one caller takes the long way again.
    IF NOT FOUND OR NOT @schema@.is_recent(start.made_at, start.lifetime)
        AND pg_try_advisory_xact_lock('@schema@.shortcut'::regclass::oid::integer, hashtext(_queue))
    THEN
        start.top_priority := 255;
        start.first_id := 0;
        passed := -pg_stat_get_xact_tuples_returned('@schema@.message_ready'::regclass);
    END IF;
    SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
        SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
            SELECT id, octet_length(envelope) + octet_length(body) AS size FROM @schema@.message
            WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND priority <= start.top_priority AND id >= start.first_id
            ORDER BY priority DESC, id LIMIT _room FOR UPDATE SKIP LOCKED
        ) AS locked
    ) AS sized WHERE earlier < _budget;

    passed := passed + pg_stat_get_xact_tuples_returned('@schema@.message_ready'::regclass);
    IF passed > 5000 THEN
        -- The margin is for sends that have their ids, and have yet to commit.
        INSERT INTO @schema@.shortcut VALUES (
            _queue, clock_timestamp(), least(greatest(passed * interval '0.004 ms', '0.1 s'), '30 s'),
            coalesce((SELECT max_priority FROM @schema@.queue WHERE name = _queue), 0),
            coalesce(picked[1], @schema@.last_id()) - 200
        ) ON CONFLICT DO NOTHING;
    ELSIF passed IS NOT NULL AND start.queue IS NOT NULL THEN
        DELETE FROM @schema@.shortcut WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM @schema@.shortcut WHERE queue = _queue FOR UPDATE SKIP LOCKED));
    END IF;
END
$$;

-- Settles messages, claims the next ones, and renews the owner if that is due. All is committed before the answer.
--
-- _returned messages go back to their queues. For each, _fresh has NULL if it counts as redelivered, or else a JSON object
-- of headers to add. Each of the _queues gives up to its number in _rooms; NULL there means what the previous one has left.
-- One call takes about 8 MB at most.
CREATE PROCEDURE @schema@.poll(
    _owner bigint, _acknowledged bigint[], _returned bigint[], _fresh text[], _queues text[], _rooms integer[],
    -- If not, nothing was done.
    INOUT is_alive boolean DEFAULT NULL,
    -- For each queue, the number of its messages below, and the seconds until it should be polled for a countdown or for
    -- what did not fit.
    INOUT counts integer[] DEFAULT NULL,
    INOUT waits float8[] DEFAULT NULL,
    -- For each message. A transient one has no id, and needs no settlement.
    INOUT ids bigint[] DEFAULT NULL,
    INOUT redelivered boolean[] DEFAULT NULL,
    INOUT headers text[] DEFAULT NULL,
    INOUT envelopes bytea[] DEFAULT NULL,
    INOUT bodies bytea[] DEFAULT NULL,
    -- Only after a renewal: the queues that the owner still consumes, and the silent owners of its place with their processes.
    INOUT consumed text[] DEFAULT NULL,
    INOUT suspects bigint[] DEFAULT NULL,
    INOUT processes text[] DEFAULT NULL,
    -- The same for the function of this name.
    INOUT is_replicated boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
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
    CALL @schema@.next_transaction(true);
    renewed := @schema@.lock_owner(_owner);
    IF NOT @schema@.is_recent(renewed, '1.5 s') THEN
        CALL @schema@.renew(_owner, is_alive);
        CALL @schema@.next_transaction(true);
        renewed := @schema@.lock_owner(_owner);
        is_replicated := @schema@.is_replicated();
        consumed := ARRAY(SELECT queue FROM @schema@.consumer WHERE owner = _owner);
        SELECT array_agg(id), array_agg(process) INTO suspects, processes FROM @schema@.owner
        WHERE place = (SELECT place FROM @schema@.owner WHERE id = _owner) AND renewed_at < renewed - interval '4 s';
    END IF;
    is_alive := renewed IS NOT NULL;
    IF NOT is_alive THEN
        RETURN;
    END IF;

    -- With "=", these could search by the owner, through all that it has held since the last vacuum.
    IF cardinality(_acknowledged) > 0 THEN
        DELETE FROM @schema@.message WHERE id = ANY (_acknowledged) AND owner IS NOT DISTINCT FROM _owner;
    END IF;
    IF cardinality(_returned) > 0 THEN
        requeued := '{}';
        FOR returned, fresh IN SELECT * FROM unnest(_returned, _fresh::jsonb[]) LOOP
            UPDATE @schema@.message SET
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
            EXISTS (SELECT FROM @schema@.transient_message WHERE queue = source),
            (SELECT due_at FROM @schema@.message WHERE queue = source AND due_at IS NOT NULL ORDER BY due_at LIMIT 1),
            EXISTS (SELECT FROM @schema@.revocation WHERE expires_at > moment)
        INTO has_transient, due, has_revokes;

        IF due <= moment THEN
            UPDATE @schema@.message SET due_at = NULL WHERE id = ANY (ARRAY(
                SELECT id FROM @schema@.message WHERE queue = source AND due_at <= moment
                ORDER BY due_at LIMIT 256 FOR UPDATE SKIP LOCKED));
            due := (SELECT due_at FROM @schema@.message WHERE queue = source AND due_at IS NOT NULL ORDER BY due_at LIMIT 1);
        END IF;

        IF has_transient AND room > 0 AND budget > 0 THEN
            SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
                SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
                    SELECT id, octet_length(envelope) + octet_length(body) AS size FROM @schema@.transient_message
                    WHERE queue = source AND expires_at - moment > interval '0' ORDER BY id LIMIT room FOR UPDATE SKIP LOCKED
                ) AS locked
            ) AS sized WHERE earlier < budget;
            budget := budget - coalesce(bytes, 0);
            WITH taken AS (DELETE FROM @schema@.transient_message WHERE queue = source AND id = ANY (picked) RETURNING *)
            SELECT ids || array_agg(NULL::bigint), redelivered || array_agg(false), headers || array_agg(NULL::text),
                envelopes || array_agg(envelope), bodies || array_agg(body), room - count(*)
            INTO ids, redelivered, headers, envelopes, bodies, room
            FROM (SELECT * FROM taken ORDER BY id) AS sorted;
        END IF;

        IF room > 0 AND budget > 0 THEN
            SELECT * INTO picked, bytes FROM @schema@.pick(source, room, budget);
            IF picked IS NOT NULL THEN
                budget := budget - bytes;
                WITH taken AS (
                    UPDATE @schema@.message SET owner = _owner WHERE id = ANY (picked)
                    RETURNING id, priority, is_redelivered, envelope, body, CASE
                        WHEN has_revokes AND @schema@.is_revoked(task_id, stamps) THEN @schema@.flagged(added_headers)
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
            waits := waits || extract(epoch FROM greatest(due - moment, (SELECT wakeup_pause FROM @schema@.sweep WHERE id)))::float8;
        END IF;
    END LOOP;
    IF requeued IS NULL THEN
        COMMIT;
    ELSE
        CALL @schema@.commit_and_wake(@schema@.wakeup_names(requeued));
    END IF;
END
$$;
