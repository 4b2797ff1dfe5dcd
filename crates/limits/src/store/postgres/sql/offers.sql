-- Stores the messages that workers offer.

CREATE FUNCTION @schema@.limit_is_known(_id text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM @schema@.limit_known WHERE id = _id) OR EXISTS (SELECT FROM @schema@.limit_entry WHERE id = _id);
END
$$;

-- Makes an entry of an offer and returns NULL, or else returns the verdict. The caller counts the entry.
CREATE FUNCTION @schema@.limit_store(_offer @schema@.limit_offer, _message bytea, _client text, _clock @schema@.limit_clock)
RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    is_twin boolean := @schema@.limit_is_known(_offer.id);
    entry_id text := CASE WHEN is_twin THEN _offer.delivery ELSE _offer.id END;
    verdict jsonb;
BEGIN
    IF is_twin AND _offer.is_redelivered OR @schema@.limit_is_known(_offer.delivery) THEN
        RETURN '"stored"';
    END IF;
    IF _offer."unique" IS NOT NULL THEN
        verdict := @schema@.limit_judge(_offer, _client, _clock);
        IF verdict IS NOT NULL THEN
            RETURN verdict;
        END IF;
        PERFORM @schema@.limit_take_lock(_offer."unique", _offer.task_id, entry_id, _clock.now + _offer.expires_in);
    END IF;
    INSERT INTO @schema@.limit_entry (id, task_id, source, lane, place, rate, unique_key, until_started, period, expires, since, age, bytes)
    VALUES (
        entry_id, _offer.task_id, _offer.source, _offer.lane, _offer.rank * @rank@ + nextval('@schema@.limit_serial'), _offer.rate,
        _offer."unique", _offer.until_started, nullif(_offer.period, 0), _clock.now + _offer.expires_in, _clock.now, _offer.age,
        octet_length(_message));
    INSERT INTO @schema@.limit_message VALUES (entry_id, _message);
    IF entry_id <> _offer.delivery THEN
        INSERT INTO @schema@.limit_known VALUES (_offer.delivery, _clock.now + @memory@);
    END IF;
    RETURN NULL;
END
$$;

-- Returns the verdict on each offer. _is_held says for each whether its worker still has its row, or is NULL if nobody knows.
CREATE FUNCTION @schema@.limit_store_all(
    _offers jsonb, _messages bytea[], _is_held boolean[], _own text[], _client text, _clock @schema@.limit_clock
) RETURNS jsonb[] LANGUAGE plpgsql AS $$
DECLARE
    offer @schema@.limit_offer;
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
        offer := jsonb_populate_record(NULL::@schema@.limit_offer, _offers -> (i - 1));
        -- A row that is still there has not been moved, whatever equal message has.
        offer.is_redelivered := offer.is_redelivered AND _is_held[i] IS NULL;
        offer.source := @schema@.limit_own_source(offer.source, _own);
        IF offer."unique" <> '' THEN
            suffix := coalesce(suffix, @schema@.limit_own_suffix(_own));
        END IF;
        offer."unique" := nullif(offer."unique", '') || suffix;
        verdict := @schema@.limit_store(offer, _messages[i], _client, _clock);
        verdicts := verdicts || coalesce(verdict, '"stored"');
        IF verdict IS NULL THEN
            sources := sources || offer.source;
            lanes := lanes || offer.lane;
        END IF;
    END LOOP;

    FOR key, added IN SELECT one, count(*) FROM unnest(sources) AS one GROUP BY one LOOP
        -- The entries of a worker that had no name for its broker stay those of any, unless there is only one.
        UPDATE @schema@.limit_source SET waiting = waiting + added, broker = coalesce(broker, CASE
            WHEN waiting + running = 0 OR NOT EXISTS (SELECT FROM @schema@.limit_broker WHERE name <> ALL (_own)) THEN _own[1] END)
        WHERE name = key;
        IF NOT FOUND THEN
            RAISE 'an offer of % comes without its rule', key;
        END IF;
    END LOOP;
    FOR key, added IN SELECT one, count(*) FROM unnest(lanes) WITH ORDINALITY AS stored (one, number) GROUP BY one ORDER BY min(number) LOOP
        PERFORM @schema@.limit_place(key, _clock.now, added);
    END LOOP;
    RETURN verdicts;
END
$$;
