-- Locks the next ready messages of a queue whose priority is at least _least: at most _room, and no further one once they have _budget
-- bytes. Those of _first come before all others.
CREATE OR REPLACE FUNCTION @schema@.pick(
    _queue text, _start @schema@.shortcut, _first bigint[], _least integer, _room integer, _budget bigint,
    OUT picked bigint[], OUT bytes bigint
) LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
        SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
            SELECT id, octet_length(envelope) + octet_length(body) AS size FROM @schema@.message WHERE id = ANY (_first)
            UNION ALL SELECT locked.* FROM @schema@.ranges(_start), LATERAL (
                SELECT id, octet_length(envelope) + octet_length(body) FROM @schema@.message
                WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND priority BETWEEN greatest(lowest, _least) AND highest
                    AND id >= first_id AND id <> ALL (_first)
                ORDER BY priority DESC, id LIMIT _room FOR UPDATE SKIP LOCKED
            ) AS locked
            LIMIT _room
        ) AS next
    ) AS sized WHERE earlier < _budget;
END
$$;

-- The priorities of the next ready messages.
CREATE OR REPLACE FUNCTION @schema@.next_priorities(_queue text, _start @schema@.shortcut, _most integer) RETURNS SETOF smallint
LANGUAGE sql STABLE AS $$
    SELECT priority FROM @schema@.ranges(_start), LATERAL (
        SELECT priority FROM @schema@.message
        WHERE queue = _queue AND owner IS NULL AND due_at IS NULL AND priority BETWEEN lowest AND highest AND id >= first_id
        ORDER BY priority DESC, id LIMIT _most
    ) AS next LIMIT _most
$$;

-- The first countdowns that have ended between two times.
CREATE OR REPLACE FUNCTION @schema@.ended_countdowns(_queue text, _from timestamptz, _until timestamptz)
RETURNS TABLE (id bigint, priority smallint, due_at timestamptz) LANGUAGE sql STABLE AS $$
    SELECT id, priority, due_at FROM @schema@.message WHERE queue = _queue AND due_at BETWEEN _from AND _until ORDER BY due_at LIMIT 256
$$;

-- Locks those of them that are among the _room most urgent messages of their queue, and whose priority is at least _least.
CREATE OR REPLACE FUNCTION @schema@.pick_countdowns(
    _queue text, _start @schema@.shortcut, _from timestamptz, _until timestamptz, _least integer, _room integer
) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    candidates bigint[];
    share integer;
BEGIN
    WITH ended AS (SELECT * FROM @schema@.ended_countdowns(_queue, _from, _until) WHERE priority >= _least)
    SELECT ARRAY(SELECT id FROM ended), count(*) FILTER (WHERE has_ended) INTO candidates, share FROM (
        SELECT priority, true AS has_ended FROM ended
        UNION ALL SELECT *, false FROM @schema@.next_priorities(_queue, _start, _room)
        ORDER BY priority DESC, has_ended DESC LIMIT _room
    ) AS next;
    RETURN ARRAY(
        SELECT id FROM @schema@.message WHERE id = ANY (candidates) AND due_at - _until <= interval '0'
        ORDER BY priority DESC, due_at LIMIT share FOR UPDATE SKIP LOCKED);
END
$$;

-- For each queue of a poll, the least priority that it may give. As on Redis, queues whose lowest priority runs first give only the
-- most urgent messages of all those that share their room. It is NULL for a queue that need not hold back.
CREATE OR REPLACE FUNCTION @schema@.least_priorities(_queues text[], _rooms integer[]) RETURNS integer[] LANGUAGE plpgsql AS $$
DECLARE
    -- The number of the queue with which each shares its room.
    leaders integer[] := '{}';
    heads integer[] := '{}';
    start @schema@.shortcut;
    moment timestamptz := clock_timestamp();
BEGIN
    IF NOT EXISTS (SELECT FROM @schema@.queue WHERE name = _queues[array_position(_rooms, NULL)] AND max_priority = @lowest_first@) THEN
        RETURN NULL;
    END IF;
    FOR i IN 1 .. cardinality(_queues) LOOP
        leaders[i] := CASE WHEN _rooms[i] IS NULL THEN leaders[i - 1] ELSE i END;
        start := @schema@.start_of(_queues[i]);
        heads[i] := greatest(
            (SELECT * FROM @schema@.next_priorities(_queues[i], start, 1)),
            (SELECT max(priority) FROM @schema@.ended_countdowns(_queues[i], start.first_due, moment)));
    END LOOP;
    RETURN ARRAY(
        SELECT CASE WHEN head IS NOT NULL AND count(head) OVER sharing > 1 THEN max(head) OVER sharing END
        FROM unnest(leaders, heads) WITH ORDINALITY AS queues (leader, head, place)
        WINDOW sharing AS (PARTITION BY leader) ORDER BY place);
END
$$;

-- Applies the _ends of tasks (`ends.sql`), settles messages, claims the next ones, and renews the owner if that is due.
-- All is committed before the answer.
--
-- _returned messages go back to their queues. For each, _fresh has NULL if it counts as redelivered, or else a JSON object
-- of headers to add. Each of the _queues gives up to its number in _rooms; NULL there means what the previous one has left.
-- One call takes about 8 MB at most.
CREATE OR REPLACE PROCEDURE @schema@.end_and_poll(
    _owner bigint, _acknowledged bigint[], _returned bigint[], _fresh text[], _queues text[], _rooms integer[], _ends text, _bytes bytea,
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
    INOUT is_replicated boolean DEFAULT NULL,
    -- For each end, NULL if it is committed.
    INOUT obstacles text[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    renewed timestamptz;
    moment timestamptz;
    returned bigint;
    fresh jsonb;
    woken text[] := '{}';
    results text[] := '{}';
    ended record;
    chosen record;
    source text;
    room integer;
    budget bigint := 8e6;
    before integer;
    bars integer[];
    start @schema@.shortcut;
    passed bigint;
    promoted bigint[];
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
        SELECT array_agg(id), array_agg(process) INTO suspects, processes FROM @schema@.owner AS one
        WHERE place = (SELECT place FROM @schema@.owner WHERE id = _owner) AND @schema@.last_renewal(one) < renewed - interval '4 s';
    END IF;
    is_alive := renewed IS NOT NULL;
    IF NOT is_alive THEN
        RETURN;
    END IF;

    IF _ends IS NOT NULL THEN
        ended := @schema@.apply_ends(_owner, _ends::jsonb, _bytes);
        obstacles := ended.obstacles;
        results := ended.results;
    END IF;
    -- With "=", these could search by the owner, through all that it has held since the last vacuum.
    IF cardinality(_acknowledged) > 0 THEN
        DELETE FROM @schema@.message WHERE id = ANY (_acknowledged) AND owner IS NOT DISTINCT FROM _owner;
    END IF;
    IF cardinality(_returned) > 0 THEN
        FOR returned, fresh IN SELECT * FROM unnest(_returned, _fresh::jsonb[]) LOOP
            UPDATE @schema@.message SET
                owner = NULL,
                is_redelivered = is_redelivered OR fresh IS NULL,
                added_headers = coalesce(nullif(coalesce(added_headers, '{}') || fresh, '{}'), added_headers)
            WHERE id = returned AND owner IS NOT DISTINCT FROM _owner
            RETURNING queue INTO source;
            IF FOUND AND source <> ALL (woken) THEN
                woken := woken || source;
            END IF;
        END LOOP;
    END IF;

    moment := clock_timestamp();
    ids := '{}';
    IF array_position(_rooms, NULL) IS NOT NULL THEN
        bars := @schema@.least_priorities(_queues, _rooms);
    END IF;
    FOR i IN 1 .. cardinality(_queues) LOOP
        source := _queues[i];
        room := coalesce(_rooms[i], room);
        counts[i] := 0;
        waits[i] := CASE WHEN budget <= 0 THEN 0 END;
        CONTINUE WHEN room <= 0 OR budget <= 0;
        before := cardinality(ids);
        start := @schema@.start_of(source);
        passed := -@schema@.entries_read();
        SELECT
            EXISTS (SELECT FROM @schema@.transient_message WHERE queue = source AND id >= start.first_transient),
            (SELECT due_at FROM @schema@.message WHERE queue = source AND due_at >= start.first_due ORDER BY due_at LIMIT 1),
            EXISTS (SELECT FROM @schema@.revocation WHERE expires_at > moment) OR EXISTS (SELECT FROM @schema@.pending_revoke)
        INTO has_transient, due, has_revokes;

        promoted := '{}';
        IF due <= moment THEN
            IF start.queue IS NULL THEN
                picked := ARRAY(
                    SELECT id FROM @schema@.message WHERE queue = source AND due_at BETWEEN due AND moment
                    ORDER BY due_at LIMIT 256 FOR UPDATE SKIP LOCKED);
            ELSE
                -- A countdown has an old id, which a shortcut would hide. So it becomes ready only to be claimed at once.
                promoted := @schema@.pick_countdowns(source, start, due, moment, coalesce(bars[i], 0), room);
                picked := promoted;
            END IF;
            UPDATE @schema@.message SET due_at = NULL WHERE id = ANY (picked);
            due := (SELECT due_at FROM @schema@.message WHERE queue = source AND due_at >= due ORDER BY due_at LIMIT 1);
        END IF;

        IF has_transient THEN
            SELECT array_agg(id), sum(size) INTO picked, bytes FROM (
                SELECT id, size, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM (
                    SELECT id, octet_length(envelope) + octet_length(body) AS size FROM @schema@.transient_message
                    WHERE queue = source AND id >= start.first_transient AND expires_at - moment > interval '0'
                    ORDER BY id LIMIT room FOR UPDATE SKIP LOCKED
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
            chosen := @schema@.pick(source, start, promoted, coalesce(bars[i], 0), room, budget);
            picked := chosen.picked;
            IF picked IS NOT NULL THEN
                budget := budget - chosen.bytes;
                WITH taken AS (
                    UPDATE @schema@.message SET owner = _owner WHERE id = ANY (picked)
                    RETURNING id, priority, is_redelivered, envelope, body, CASE
                        WHEN has_revokes AND @schema@.is_revoked(task_id, stamps) THEN @schema@.flagged_by(added_headers, stamps)
                        ELSE added_headers
                    END AS added
                )
                SELECT ids || array_agg(id), redelivered || array_agg(is_redelivered), headers || array_agg(nullif(added - 'celeriac_xid', '{}')::text),
                    envelopes || array_agg(envelope), bodies || array_agg(body), room - count(*)
                INTO ids, redelivered, headers, envelopes, bodies, room
                FROM (SELECT * FROM taken ORDER BY priority DESC, id) AS sorted;
            END IF;
        END IF;

        counts[i] := cardinality(ids) - before;
        passed := passed + @schema@.entries_read() - counts[i];
        IF passed > 100 THEN
            PERFORM @schema@.note_passed(source, start, passed);
        END IF;
        IF budget <= 0 THEN
            waits[i] := 0;
        ELSIF due IS NOT NULL THEN
            -- All consumers wake for the same countdown, so they keep the pace of notifications.
            waits[i] := extract(epoch FROM greatest(due - moment, (@schema@.last_sweep()).wakeup_pause));
        END IF;
    END LOOP;
    -- A queue that has held back belongs in the next poll. Without any claim, another poll has locked the most urgent messages.
    FOR i IN 1 .. coalesce(cardinality(bars), 0) LOOP
        IF bars[i] > 0 THEN
            waits[i] := CASE WHEN cardinality(ids) > 0 THEN 0 ELSE 0.02 END;
        END IF;
    END LOOP;
    -- No other worker has anything to do if this poll has claimed as many tasks of a queue as its ends have sent there.
    IF _ends IS NOT NULL THEN
        IF (cardinality(ended.urgent) = 1 AND counts[array_position(_queues, ended.urgent[1])] >= ended.sent
            AND strpos(_ends, '"due"') = 0) IS NOT TRUE
        THEN
            woken := woken || ended.urgent;
        END IF;
    END IF;
    COMMIT;
    -- A transaction with the usual settings would cost more than this look.
    IF cardinality(woken) > 0 THEN
        CALL @schema@.commit_and_wake_all(@schema@.wakeup_names(woken), results);
    ELSIF cardinality(results) > 0 THEN
        IF (SELECT id FROM @schema@.awaited WHERE id = ANY (results) ORDER BY id LIMIT 1) IS NOT NULL THEN
            CALL @schema@.commit_and_wake_all('{}', results);
        END IF;
    END IF;
END
$$;

-- The same without ends, for kombu's transport.
CREATE OR REPLACE PROCEDURE @schema@.poll(
    _owner bigint, _acknowledged bigint[], _returned bigint[], _fresh text[], _queues text[], _rooms integer[],
    INOUT is_alive boolean DEFAULT NULL, INOUT counts integer[] DEFAULT NULL, INOUT waits float8[] DEFAULT NULL,
    INOUT ids bigint[] DEFAULT NULL, INOUT redelivered boolean[] DEFAULT NULL, INOUT headers text[] DEFAULT NULL,
    INOUT envelopes bytea[] DEFAULT NULL, INOUT bodies bytea[] DEFAULT NULL, INOUT consumed text[] DEFAULT NULL,
    INOUT suspects bigint[] DEFAULT NULL, INOUT processes text[] DEFAULT NULL, INOUT is_replicated boolean DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    obstacles text[];
BEGIN
    CALL @schema@.end_and_poll(
        _owner, _acknowledged, _returned, _fresh, _queues, _rooms, NULL, NULL,
        is_alive, counts, waits, ids, redelivered, headers, envelopes, bodies, consumed, suspects, processes, is_replicated, obstacles);
END
$$;
