-- Whether another task does the work of a call. `redis/unique.lua` has the same rules, except for this one:
--
-- A run *covers* the calls of its key that were waiting in this database's broker at its start, since it sees all data that they have
-- come with. They are its duplicates while it runs, and for @covers@ s after its success. So senders need not know any key.
--
-- A countdown says "not before then", and its data may be committed after its send. So a run covers it only if it is due within the
-- task's period after that start, or within @covers_ahead@ s if there is none.

-- Whether a run that has started at this time and in this snapshot covers an offer. A row without a transaction has come with no
-- data of its own, so its time is enough. That goes by the store's clock, so no row looks older after the server's is set back.
CREATE OR REPLACE FUNCTION @schema@.limit_covers(_started float8, _snapshot pg_snapshot, _offer @schema@.limit_offer, _clock @schema@.limit_clock)
RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT _snapshot IS NOT NULL AND _clock.now - (_clock.wall - _offer.sent) < _started
        AND pg_visible_in_snapshot(_offer.xid, _snapshot) IS NOT FALSE
        AND (_clock.now - (_clock.wall - _offer.due) <= _started + coalesce(nullif(_offer.period, 0), @covers_ahead@)) IS NOT FALSE
$$;

-- Whether the run of an entry makes an offer its duplicate even after a success.
CREATE OR REPLACE FUNCTION @schema@.limit_outlasts(_entry @schema@.limit_entry, _offer @schema@.limit_offer, _clock @schema@.limit_clock)
RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT _entry.started + _entry.period > _clock.now - _offer.age OR @schema@.limit_covers(_entry.started, _entry.snapshot, _offer, _clock)
$$;

-- The entry of a unique key that has a worker's permit.
CREATE OR REPLACE FUNCTION @schema@.limit_runner(_key text) RETURNS @schema@.limit_entry LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT one FROM @schema@.limit_entry AS one
        WHERE unique_key = _key AND worker <> '' AND started >= @schema@.limit_since('runner', _key) LIMIT 1);
END
$$;

-- The task that has the lock of a unique key. While it waits for its retry, only the field task_id is set.
CREATE OR REPLACE FUNCTION @schema@.limit_holder(_key text, _now float8) RETURNS @schema@.limit_entry LANGUAGE plpgsql STABLE AS $$
DECLARE
    lock @schema@.limit_lock;
    holder @schema@.limit_entry;
BEGIN
    SELECT * INTO lock FROM @schema@.limit_lock WHERE key = _key AND changed >= @schema@.limit_since('lock', _key);
    SELECT * INTO holder FROM @schema@.limit_entry WHERE id = lock.entry;
    IF holder.permit IS NOT NULL OR (lock.entry IS NOT NULL OR lock.kept > _now) AND coalesce(lock.expires > _now, true) THEN
        holder.task_id := lock.task_id;
        RETURN holder;
    END IF;
    RETURN NULL;
END
$$;

-- The holder's client must have been heard since the offer reached its worker. A longer time may span an outage.
CREATE OR REPLACE FUNCTION @schema@.limit_judge_by_life(_holder text, _age float8, _client text, _clock @schema@.limit_clock) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    silence float8 := _clock.lease + @lease@ - (@schema@.limit_find_client(_holder)).lease;
BEGIN
    RETURN CASE WHEN _holder = _client OR silence < least(_age, 0.9 * @max_step@) THEN 'duplicate' ELSE 'doubtful' END;
END
$$;

-- The kind of the verdict on an offer whose key another task holds, or NULL if it is to be stored.
CREATE OR REPLACE FUNCTION @schema@.limit_judge_by(
    _offer @schema@.limit_offer, _holder @schema@.limit_entry, _client text, _clock @schema@.limit_clock
) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    keeper text;
BEGIN
    IF _offer.overrides = _holder.task_id THEN
        -- It counts if it has succeeded, which its worker is about to say.
        RETURN CASE WHEN _offer.age < @lease@ AND @schema@.limit_outlasts(_holder, _offer, _clock) THEN 'doubtful' END;
    END IF;
    -- A retry counts only while a worker has it: in its queue, it may have been purged.
    IF _holder.id IS NULL THEN
        SELECT (@schema@.limit_find_client(client)).id INTO keeper
        FROM @schema@.limit_retry WHERE task_id = _holder.task_id AND kept - _clock.now > 0;
        IF keeper IS NOT NULL THEN
            RETURN @schema@.limit_judge_by_life(keeper, _offer.age, _client, _clock);
        END IF;
        RETURN CASE WHEN _offer.age < CASE WHEN FOUND THEN @lease@ ELSE @retry_gap@ END THEN 'doubtful' END;
    END IF;
    IF _holder.permit IS NULL THEN
        IF (SELECT is_unserved FROM @schema@.limit_live_source WHERE name = _holder.source) OR @schema@.limit_is_void(_holder.id) THEN
            RETURN NULL;
        ELSIF coalesce(_holder.expires >= _clock.now + least(_offer.expires_in, @retry_gap@ - _offer.age), true) THEN
            RETURN 'duplicate';
        END IF;
    END IF;
    -- An operator is removing it.
    IF _holder.worker = '' THEN
        RETURN 'doubtful';
    END IF;
    IF _offer.follows = _holder.task_id THEN
        RETURN @schema@.limit_judge_by_life(split_part(_holder.permit, ':', 1), _offer.age, _client, _clock);
    END IF;
    UPDATE @schema@.limit_entry SET is_followed = true WHERE id = _holder.id AND NOT is_followed;
    RETURN 'running';
END
$$;

-- The verdict on an offer that is not to be stored now, or NULL.
CREATE OR REPLACE FUNCTION @schema@.limit_judge(_offer @schema@.limit_offer, _client text, _clock @schema@.limit_clock) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    holder @schema@.limit_entry := @schema@.limit_holder(_offer."unique", _clock.now);
    runner @schema@.limit_entry;
    succeeded text;
    kind text;
BEGIN
    IF holder.task_id IS NULL THEN
        runner := @schema@.limit_runner(_offer."unique");
        IF @schema@.limit_outlasts(runner, _offer, _clock) THEN
            holder := runner;
        END IF;
    END IF;
    IF holder.task_id IN (_offer.task_id, _offer.parent) THEN
        RETURN NULL;
    END IF;
    SELECT task_id INTO succeeded FROM @schema@.limit_memo
    WHERE key = _offer."unique" AND changed >= @schema@.limit_since('memo', _offer."unique") AND kept - _clock.now > 0
        AND (task_id = _offer.follows OR _offer.period > 0 AND ends > _clock.now - _offer.age
            OR @schema@.limit_covers(started, snapshot, _offer, _clock));
    IF succeeded <> _offer.task_id AND succeeded IS DISTINCT FROM _offer.parent THEN
        RETURN jsonb_build_object('duplicate', succeeded);
    END IF;
    kind := CASE WHEN holder.task_id IS NOT NULL THEN @schema@.limit_judge_by(_offer, holder, _client, _clock) END;
    RETURN CASE WHEN kind IS NOT NULL THEN jsonb_build_object(kind, holder.task_id) END;
END
$$;

-- Gives an entry the lock of its key. A retry with other arguments leaves its first key behind.
CREATE OR REPLACE FUNCTION @schema@.limit_take_lock(_key text, _task_id text, _entry text, _expires float8, _now float8) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM @schema@.limit_lock WHERE task_id = _task_id AND entry IS NULL;
    DELETE FROM @schema@.limit_retry WHERE task_id = _task_id;
    DELETE FROM @schema@.limit_lock WHERE key = _key AND changed >= @schema@.limit_since('lock', _key);
    PERFORM @schema@.limit_raise_floor('lock', _key, _now);
    INSERT INTO @schema@.limit_lock VALUES (_key, _task_id, _entry, _expires, NULL, _now);
END
$$;

-- An entry with a unique key ends in this state.
CREATE OR REPLACE FUNCTION @schema@.limit_end_lock(_entry @schema@.limit_entry, _state text, _now float8) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF _state = 'retried' THEN
        -- The worker that has received the retry may have been faster.
        UPDATE @schema@.limit_lock SET entry = NULL, kept = coalesce(kept, _now + @retry_gap@)
        WHERE task_id = _entry.task_id AND entry = _entry.id;
        RETURN;
    END IF;
    IF _state = 'succeeded' AND (_entry.period IS NOT NULL OR _entry.is_followed OR _entry.snapshot IS NOT NULL) THEN
        DELETE FROM @schema@.limit_memo WHERE key = _entry.unique_key AND changed >= @schema@.limit_since('memo', _entry.unique_key);
        PERFORM @schema@.limit_raise_floor('memo', _entry.unique_key, _now);
        INSERT INTO @schema@.limit_memo VALUES (
            _entry.unique_key, _entry.task_id, coalesce(_entry.started + _entry.period, 0),
            _now + greatest(@memo@ + coalesce(_entry.period, 0), CASE WHEN _entry.snapshot IS NOT NULL THEN @covers@ END), _now,
            _entry.started, _entry.snapshot);
    END IF;
    DELETE FROM @schema@.limit_lock WHERE task_id = _entry.task_id AND coalesce(entry = _entry.id, true);
END
$$;

-- _retries has pairs of a task's id and the seconds for which it keeps its lock. Those of the client's earlier terms are given up.
CREATE OR REPLACE FUNCTION @schema@.limit_note_retries(_retries jsonb, _client text, _term bigint, _now float8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    id text;
    ends float8;
BEGIN
    UPDATE @schema@.limit_retry SET client = NULL WHERE client = _client AND term < _term;
    FOR id, ends IN SELECT pair ->> 0, _now + (pair -> 1)::float8 FROM jsonb_array_elements(_retries) AS pair LOOP
        UPDATE @schema@.limit_lock SET kept = ends WHERE task_id = id;
        DELETE FROM @schema@.limit_retry WHERE task_id = id;
        INSERT INTO @schema@.limit_retry VALUES (id, _client, _term, ends);
    END LOOP;
END
$$;

-- A unique key forgets its holder and its period.
CREATE OR REPLACE FUNCTION @schema@.limit_free(_key text, _now float8) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM @schema@.limit_lock WHERE key = _key;
    DELETE FROM @schema@.limit_memo WHERE key = _key;
    UPDATE @schema@.limit_entry SET unique_key = NULL WHERE unique_key = _key AND worker <> '';
    PERFORM @schema@.limit_place(_key, _now);
END
$$;
