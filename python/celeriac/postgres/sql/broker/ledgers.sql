-- Small tables that one process holds at a time, by the rules of crates/broker/src/ledger/polled.rs. Times are in seconds.

-- A time that is too far ahead shows that the clock was set back.
CREATE OR REPLACE FUNCTION @schema@.lasts(_until timestamptz) RETURNS boolean LANGUAGE sql AS $$
    SELECT _until BETWEEN clock_timestamp() AND clock_timestamp() + interval '10 s'
$$;

-- Answers "taken", "next" or "queued".
CREATE OR REPLACE PROCEDURE @schema@.take_ledger(
    _name text, _token text, _expires boolean, _lease float8, _place float8, INOUT outcome text DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    known @schema@.ledger;
BEGIN
    -- A commit of the holder makes its lease durable too.
    CALL @schema@.next_transaction(false);
    SELECT * INTO known FROM @schema@.ledger WHERE name = _name;
    -- Most candidates only read.
    IF (known.next <> _token AND @schema@.lasts(known.next_until)) IS NOT TRUE THEN
        LOOP
            INSERT INTO @schema@.ledger VALUES (_name, _expires, NULL, now(), NULL, now()) ON CONFLICT (name) DO NOTHING;
            SELECT * INTO known FROM @schema@.ledger WHERE name = _name FOR UPDATE;
            EXIT WHEN FOUND;
        END LOOP;
    END IF;
    IF known.next <> _token AND @schema@.lasts(known.next_until) THEN
        outcome := 'queued';
    ELSIF known.holder IS NOT NULL AND @schema@.lasts(known.holder_until) THEN
        outcome := 'next';
        UPDATE @schema@.ledger SET next = _token, next_until = clock_timestamp() + make_interval(secs => _place) WHERE name = _name;
    ELSE
        PERFORM FROM @schema@.ledger WHERE name = _name AND holder_until = known.holder_until FOR UPDATE;
        outcome := CASE WHEN FOUND THEN 'taken' ELSE 'queued' END;
        UPDATE @schema@.ledger SET holder = _token, holder_until = clock_timestamp() + make_interval(secs => _lease), next = NULL
        WHERE name = _name AND outcome = 'taken';
    END IF;
    COMMIT;
END
$$;

-- Answers whether another candidate waits, or NULL if the lease is lost.
CREATE OR REPLACE PROCEDURE @schema@.renew_ledger(_name text, _token text, _lease float8, INOUT is_wanted boolean DEFAULT NULL)
LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(false);
    UPDATE @schema@.ledger SET holder_until = clock_timestamp() + make_interval(secs => _lease)
    WHERE name = _name AND holder = _token
    RETURNING next IS NOT NULL AND @schema@.lasts(next_until) INTO is_wanted;
    COMMIT;
END
$$;

CREATE OR REPLACE PROCEDURE @schema@.leave_ledger(_name text, _token text) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(false);
    UPDATE @schema@.ledger SET holder = nullif(holder, _token), next = nullif(next, _token)
    WHERE name = _name AND _token IN (holder, next);
END
$$;

-- Sets a row, or deletes it without a _value, and sends a batch of at most one message. Answers "ok", "lost" or
-- "no exchange".
CREATE OR REPLACE PROCEDURE @schema@.change_ledger(
    _name text, _token text, _key bytea, _value bytea, _messages text, _bytes bytea, INOUT outcome text DEFAULT NULL
) LANGUAGE plpgsql AS $$
DECLARE
    sent record;
BEGIN
    CALL @schema@.sweep_if_due();
    CALL @schema@.next_transaction(true);
    PERFORM FROM @schema@.ledger WHERE name = _name AND holder = _token FOR UPDATE;
    IF NOT FOUND THEN
        outcome := 'lost';
        RETURN;
    END IF;
    sent := @schema@.apply_batch(_messages::jsonb, _bytes, NULL);
    outcome := CASE WHEN sent.copies[1] < 0 THEN 'no exchange' ELSE 'ok' END;
    IF outcome = 'ok' AND _value IS NULL THEN
        DELETE FROM @schema@.ledger_row WHERE (ledger, digest) = (_name, sha256(_key));
    ELSIF outcome = 'ok' THEN
        INSERT INTO @schema@.ledger_row VALUES (_name, sha256(_key), _key, _value)
        ON CONFLICT (ledger, digest) DO UPDATE SET value = excluded.value;
    END IF;
    CALL @schema@.commit_and_wake(@schema@.wakeup_names(sent.reached));
END
$$;

CREATE OR REPLACE FUNCTION @schema@.ledger_rows(_name text) RETURNS TABLE (key bytea, value bytea) LANGUAGE sql AS $$
    SELECT key, value FROM @schema@.ledger_row WHERE ledger = _name
$$;

-- Keeps the newest 50,000 notes. Unless _always, it does nothing if nobody has read or left a note of this ledger.
-- A reader leaves the empty one.
CREATE OR REPLACE FUNCTION @schema@.add_note(_ledger text, _text bytea, _millis bigint, _always boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT _always AND NOT EXISTS (SELECT FROM @schema@.ledger_note WHERE ledger = _ledger)
        OR EXISTS (SELECT FROM @schema@.ledger_note WHERE (ledger, digest) = (_ledger, sha256(_text)) AND millis >= _millis)
    THEN
        RETURN;
    END IF;
    INSERT INTO @schema@.ledger_note AS known VALUES (_ledger, sha256(_text), _millis, _text)
    ON CONFLICT (ledger, digest) DO UPDATE SET millis = greatest(known.millis, excluded.millis);
    -- Counting is slow, so one note in 256 does it.
    IF get_byte(sha256(_text), 0) = 0 THEN
        DELETE FROM @schema@.ledger_note WHERE ledger = _ledger AND digest = ANY (ARRAY(
            SELECT digest FROM @schema@.ledger_note WHERE ledger = _ledger ORDER BY millis DESC OFFSET 50000));
    END IF;
END
$$;

CREATE OR REPLACE PROCEDURE @schema@.leave_note(_ledger text, _text bytea, _millis bigint, _always boolean) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    PERFORM @schema@.add_note(_ledger, _text, _millis, _always);
END
$$;

CREATE OR REPLACE FUNCTION @schema@.notes(_ledger text) RETURNS TABLE (millis bigint, text bytea) LANGUAGE sql AS $$
    SELECT millis, text FROM @schema@.ledger_note WHERE ledger = _ledger AND text <> '' ORDER BY millis, text
$$;

-- Removes these notes, except those that have got a later time.
CREATE OR REPLACE PROCEDURE @schema@.remove_notes(_ledger text, _texts bytea[], _millis bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    CALL @schema@.next_transaction(true);
    FOR i IN 1 .. cardinality(_texts) LOOP
        DELETE FROM @schema@.ledger_note WHERE (ledger, digest, millis) = (_ledger, sha256(_texts[i]), _millis[i]);
    END LOOP;
END
$$;
