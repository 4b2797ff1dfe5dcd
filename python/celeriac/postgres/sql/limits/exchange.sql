-- Answers an Exchange with a Reply. `redis/exchange.lua` has the same steps.

-- The texts of a list in JSON, as the names of this broker's sources.
CREATE OR REPLACE FUNCTION @schema@.limit_own_sources(_names jsonb, _own text[]) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    IF _names = '[]' THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(SELECT @schema@.limit_own_source(name, _own) FROM jsonb_array_elements_text(_names) AS name);
END
$$;

-- Acts on the permits that a client reports. Returns those whose entries another has got. After a complete report, those that the
-- client was _known to have and does not list return.
CREATE OR REPLACE FUNCTION @schema@.limit_report_all(
    _holds jsonb, _is_complete boolean, _client @schema@.limit_client, _known @schema@.limit_client, _now float8
) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    hold record;
    lost text[] := '{}';
BEGIN
    IF _is_complete THEN
        PERFORM @schema@.limit_release(unlisted, 'returned', _now) FROM unnest(ARRAY(
            SELECT id FROM @schema@.limit_permit WHERE client = _client.id AND granted >= coalesce(_known.reported_at, 0)
            UNION SELECT id FROM @schema@.limit_permit WHERE id = ANY (_known.reported)
            EXCEPT SELECT unnest(_client.reported)
        )) AS unlisted;
    END IF;
    FOR hold IN SELECT * FROM jsonb_to_recordset(_holds) AS (permit text, entry text, lane text, state text) LOOP
        IF @schema@.limit_report((hold.permit, _client.id, hold.entry, hold.lane, _now), hold.state, _client.hostname, _now) THEN
            lost := lost || hold.permit;
        END IF;
    END LOOP;
    RETURN lost;
END
$$;

-- The caller has the store's lock. It returns NULL for a request that has arrived after a later one.
CREATE OR REPLACE FUNCTION @schema@.limit_answer(_sender jsonb, _request jsonb, _messages bytea[], _is_held boolean[]) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    last @schema@.limit_clock := (SELECT one FROM @schema@.limit_clock AS one ORDER BY tick DESC LIMIT 1);
    clock @schema@.limit_clock := @schema@.limit_advance(last);
    known @schema@.limit_client := @schema@.limit_find_client(_sender ->> 'id');
    client @schema@.limit_client := (
        _sender ->> 'id', _sender ->> 'hostname', (_sender -> 'number')::bigint, clock.lease + @lease@,
        coalesce(known.reported, '{}'), coalesce(known.reported_at, 0));
    own text[] := ARRAY(SELECT jsonb_array_elements_text(_request -> 'brokers'));
    is_complete boolean := _request -> 'is_complete';
    offered jsonb := jsonb_path_query_array(_request, '$.offers[*].source');
    want jsonb;
    wanted text[] := '{}';
    counts numeric[] := '{}';
    seized @schema@.limit_entry;
    key text;
    brokers text[] := '{}';
    lost text[];
    verdicts jsonb[] := '{}';
    taken jsonb[];
BEGIN
    IF known.number >= client.number THEN
        RETURN NULL;
    END IF;
    IF last.tick IS NULL THEN
        RAISE no_data_found USING MESSAGE = 'the clock is missing';
    END IF;
    IF is_complete THEN
        client.reported := ARRAY(SELECT listed ->> 'permit' FROM jsonb_array_elements(_request -> 'holds') AS listed);
        client.reported_at := clock.now;
        brokers := @schema@.limit_brokers(own);
    END IF;
    clock := @schema@.limit_renew(client, known, (_sender -> 'lease')::float8, clock);
    lost := @schema@.limit_report_all(_request -> 'holds', is_complete, client, known, clock.now);
    PERFORM @schema@.limit_note_retries(_request -> 'retries', client.id, (_request -> 'term')::bigint, clock.now);

    FOR want IN SELECT jsonb_array_elements(_request -> 'wants') LOOP
        key := @schema@.limit_own_source(want ->> 'source', own);
        PERFORM @schema@.limit_declare(
            key, (want #> '{rule, concurrency}')::bigint, (want #> '{rule, interval}')::bigint, offered @> (want -> 'source'),
            client.id, clock);
        IF (want -> 'count')::numeric > 0 THEN
            wanted := wanted || key;
            counts := counts || (want -> 'count')::numeric;
        END IF;
    END LOOP;
    PERFORM @schema@.limit_note_service(
        wanted || @schema@.limit_own_sources(_request -> 'serves', own), @schema@.limit_own_sources(_request -> 'rests', own), clock);
    clock.reviewed := @schema@.limit_review(
        clock.reviewed, clock.now, floor(clock.now * @reviews_a_second@) - floor(last.now * @reviews_a_second@));

    IF offered <> '[]' THEN
        verdicts := @schema@.limit_store_all(_request -> 'offers', _messages, _is_held, own, client.id, clock);
    END IF;
    taken := @schema@.limit_take_due(wanted, counts, (_request -> 'room')::numeric, client, clock.now);
    FOR i IN 0 .. jsonb_array_length(_request -> 'seizes') - 1 LOOP
        SELECT * INTO seized FROM @schema@.limit_entry WHERE id = _request -> 'seizes' ->> i;
        IF FOUND AND seized.permit IS NULL THEN
            taken := taken || @schema@.limit_take(seized, client, cardinality(taken), clock.now);
        END IF;
    END LOOP;
    FOR i IN 0 .. jsonb_array_length(_request -> 'frees') - 1 LOOP
        PERFORM @schema@.limit_free(_request -> 'frees' ->> i, clock.now);
    END LOOP;
    IF (_request -> 'leaves')::boolean THEN
        clock := @schema@.limit_dismiss(client.id, clock);
    END IF;

    IF floor(clock.now) > floor(last.now) THEN
        -- Once an hour it also finds the few rows whose time was past when they were written.
        clock.forgotten := @schema@.limit_forget(
            CASE WHEN floor(clock.now / 3600) > floor(last.now / 3600) THEN 0 ELSE clock.forgotten END, clock.now);
    END IF;
    IF clock.tick % 32 = 0 THEN
        clock.era := last.era + 1;
        UPDATE @schema@.limit_source SET era = clock.era WHERE era = last.era;
    END IF;
    UPDATE @schema@.limit_clock
    SET (tick, wall, now, lease, dismissed, clients, lost_at, era, reviewed, forgotten) = ROW (clock.*) WHERE tick = last.tick;
    RETURN jsonb_build_object(
        'lost', lost, 'verdicts', verdicts, 'taken', taken, 'backlogs', @schema@.limit_backlogs(clock.now), 'clients', clock.clients,
        'brokers', brokers, 'lost_at', clock.lost_at, 'lease', client.lease);
END
$$;

-- Makes a change of the store in the current transaction, and answers with the Reply and the messages that it has taken.
-- After a repair for the store's id, it also has the new one.
--
-- The tables are empty at one moment and large at the next, so no plan may rely on statistics.
CREATE OR REPLACE FUNCTION @schema@.limit_change(
    _sender jsonb, _request jsonb, _messages bytea[], OUT reply jsonb, OUT contents bytea[], OUT repaired bigint
) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan
SET lock_timeout = 0
AS $$
DECLARE
    -- First, so that whoever has the store's lock waits for nobody.
    locked record := @schema@.limit_lock_rows(_request -> 'offers');
    is_held boolean[] := locked.is_held;
    store_id bigint;
    handed record;
BEGIN
    IF is_held IS NOT NULL THEN
        _request := jsonb_set(_request, '{offers}', locked.offers);
    END IF;
    PERFORM pg_advisory_xact_lock('@schema@.limit_clock'::regclass::oid::integer, 0);
    -- A store without an id is new, migrated, or a subscriber's. One with another's has been restored.
    store_id := pg_sequence_last_value('@schema@.limit_store_id');
    IF store_id IS DISTINCT FROM '@schema@.limit_clock'::regclass::oid::bigint THEN
        repaired := '@schema@.limit_clock'::regclass::oid;
        PERFORM @schema@.limit_repair(store_id IS NOT NULL);
    END IF;
    BEGIN
        reply := @schema@.limit_answer(_sender, _request, _messages, is_held);
    EXCEPTION WHEN no_data_found OR integrity_constraint_violation THEN
        PERFORM @schema@.limit_repair(true);
        reply := @schema@.limit_answer(_sender, _request, _messages, is_held);
    END;
    IF is_held IS NOT NULL AND reply IS NOT NULL THEN
        PERFORM @schema@.limit_delete_rows(_request -> 'offers', is_held, reply -> 'verdicts');
    END IF;
    contents := '{}';
    IF reply -> 'taken' <> '[]' THEN
        handed := @schema@.limit_hand_out(reply -> 'taken');
        reply := jsonb_set(reply, '{taken}', to_jsonb(handed.taken));
        contents := handed.contents;
    END IF;
END
$$;

-- The server sends the answer of a procedure after its commit, so a client that stops reading keeps no lock.
--
-- The change commits without waiting for the disk, which frees the lock. The second transaction then waits for all that is in
-- the log, also for what this exchange has read of others. So exchanges share their flushes, and no crash takes a reply back.
CREATE OR REPLACE PROCEDURE @schema@.limit_exchange(
    _sender text, _request text, _messages bytea[], INOUT reply text DEFAULT NULL, INOUT contents bytea[] DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    repaired bigint;
BEGIN
    COMMIT;
    -- At a stricter level, its snapshot would be older than its lock.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL synchronous_commit = off;
    SELECT * INTO reply, contents, repaired FROM @schema@.limit_change(_sender::jsonb, _request::jsonb, _messages);
    COMMIT;
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = local;
    END IF;
    -- No rollback takes this back, so it comes after the commit.
    PERFORM setval('@schema@.limit_store_id', repaired) WHERE repaired IS NOT NULL;
    PERFORM setval('@schema@.limit_flush', 1);
    COMMIT;
END
$$;
