-- Stores the messages that workers offer.

CREATE OR REPLACE FUNCTION @schema@.limit_is_known(_id text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM @schema@.limit_known WHERE id = _id) OR EXISTS (SELECT FROM @schema@.limit_entry WHERE id = _id);
END
$$;

-- Makes an entry of an offer, which the caller counts, or else returns a verdict.
CREATE OR REPLACE FUNCTION @schema@.limit_store(
    _offer @schema@.limit_offer, _message bytea, _client text, _clock @schema@.limit_clock, OUT verdict jsonb, OUT stored @schema@.limit_entry
) LANGUAGE plpgsql AS $$
DECLARE
    is_twin boolean := @schema@.limit_is_known(_offer.id);
    entry_id text := CASE WHEN is_twin THEN _offer.delivery ELSE _offer.id END;
BEGIN
    IF is_twin AND _offer.is_redelivered OR @schema@.limit_is_known(_offer.delivery) THEN
        verdict := '"stored"';
        RETURN;
    END IF;
    IF _offer."unique" IS NOT NULL THEN
        verdict := @schema@.limit_judge(_offer, _client, _clock);
        IF verdict IS NOT NULL THEN
            RETURN;
        END IF;
        PERFORM @schema@.limit_take_lock(_offer."unique", _offer.task_id, entry_id, _clock.now + _offer.expires_in, _clock.now);
    END IF;
    INSERT INTO @schema@.limit_entry (id, task_id, source, lane, place, rate, unique_key, until_started, period, expires, since, age, bytes)
    VALUES (
        entry_id, _offer.task_id, _offer.source, _offer.lane, _offer.rank * @rank@ + nextval('@schema@.limit_serial'), _offer.rate,
        _offer."unique", _offer.until_started, nullif(_offer.period, 0), _clock.now + _offer.expires_in, _clock.now, _offer.age,
        octet_length(_message))
    RETURNING * INTO stored;
    INSERT INTO @schema@.limit_message VALUES (entry_id, _message, _offer.schema, _offer.row_id, _offer.task_key, _offer.stamps);
    IF entry_id <> _offer.delivery THEN
        INSERT INTO @schema@.limit_known VALUES (_offer.delivery, _clock.now + @memory@);
    END IF;
END
$$;

-- Returns the verdict on each offer. _is_held says for each whether its worker still has its row, or is NULL if nobody knows.
CREATE OR REPLACE FUNCTION @schema@.limit_store_all(
    _offers jsonb, _messages bytea[], _is_held boolean[], _own text[], _client text, _clock @schema@.limit_clock
) RETURNS jsonb[] LANGUAGE plpgsql AS $$
DECLARE
    offer @schema@.limit_offer;
    suffix text;
    outcome record;
    verdicts jsonb[] := '{}';
    entries @schema@.limit_entry[] := '{}';
    joined @schema@.limit_entry[];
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
        outcome := @schema@.limit_store(offer, _messages[i], _client, _clock);
        verdicts := verdicts || coalesce(outcome.verdict, '"stored"');
        IF outcome.verdict IS NULL THEN
            entries := entries || outcome.stored;
        END IF;
    END LOOP;

    FOR key, added IN SELECT source, count(*) FROM unnest(entries) GROUP BY source LOOP
        -- The entries of a worker that had no name for its broker stay those of any, unless there is only one.
        UPDATE @schema@.limit_live_source SET waiting = waiting + added, broker = coalesce(broker, CASE
            WHEN waiting + running = 0 OR NOT EXISTS (SELECT FROM @schema@.limit_broker WHERE name <> ALL (_own)) THEN _own[1] END)
        WHERE name = key;
        IF NOT FOUND THEN
            RAISE 'an offer of % comes without its rule', key;
        END IF;
    END LOOP;
    FOR key, joined IN
        SELECT entries[i].lane, array_agg(entries[i]) FROM generate_subscripts(entries, 1) AS i GROUP BY 1 ORDER BY min(i)
    LOOP
        PERFORM @schema@.limit_place(key, _clock.now, joined);
    END LOOP;
    RETURN verdicts;
END
$$;
