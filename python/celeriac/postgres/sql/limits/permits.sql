-- A permit from its grant to its end.

-- Gives a client a permit, and with it the entry if that waits.
CREATE OR REPLACE FUNCTION @schema@.limit_grant(
    _permit @schema@.limit_permit, _entry @schema@.limit_entry, _hostname text, _now float8
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    added integer;
BEGIN
    INSERT INTO @schema@.limit_permit VALUES (_permit.*) ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS added = ROW_COUNT;
    IF _entry.id IS NULL OR _entry.permit IS NOT NULL THEN
        PERFORM @schema@.limit_place(_permit.lane, _now, _running => added, _keeps_turn => false);
        RETURN;
    END IF;
    IF _entry.unique_key IS NOT NULL THEN
        IF (@schema@.limit_runner(_entry.unique_key)).id IS NULL THEN
            PERFORM @schema@.limit_raise_floor('runner', _entry.unique_key, _now);
        END IF;
    END IF;
    -- An entry whose permit is restored may have changed its lane meanwhile.
    UPDATE @schema@.limit_entry SET
        permit = _permit.id, worker = _hostname, started = _now, snapshot = _entry.snapshot, lane = _permit.lane,
        home = CASE WHEN starts_with(_permit.lane, 'unique:') THEN coalesce(home, lane) END
    WHERE id = _entry.id;
    UPDATE @schema@.limit_live_source SET waiting = waiting - 1, running = running + 1 WHERE name = _entry.source;
    IF _entry.unique_key IS NOT NULL AND (_entry.until_started OR _entry.expires <= _now) THEN
        DELETE FROM @schema@.limit_lock WHERE task_id = _entry.task_id AND entry = _entry.id;
    END IF;
    IF _entry.lane <> _permit.lane THEN
        PERFORM @schema@.limit_place(_entry.lane, _now, _left => _entry);
    END IF;
    PERFORM @schema@.limit_place(_permit.lane, _now, '{}', CASE WHEN _entry.lane = _permit.lane THEN _entry END, added, false);
END
$$;

-- Ends a permit in this state. Its entry ends too, or returns to its lane.
CREATE OR REPLACE FUNCTION @schema@.limit_release(_permit text, _state text, _now float8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended @schema@.limit_permit;
    one @schema@.limit_entry;
    returns boolean := _state IN ('returned', 'requeued', 'handed_over');
BEGIN
    DELETE FROM @schema@.limit_permit WHERE id = _permit RETURNING * INTO STRICT ended;
    SELECT * INTO one FROM @schema@.limit_entry WHERE id = ended.entry;
    IF one.permit IS DISTINCT FROM _permit THEN
        PERFORM @schema@.limit_place(ended.lane, _now, _running => -1);
        RETURN;
    END IF;
    IF one.charged IS NOT NULL AND _state IN ('skipped', 'returned', 'handed_over') THEN
        PERFORM @schema@.limit_refund(one, _now);
    END IF;
    IF returns THEN
        returns := EXISTS (SELECT FROM @schema@.limit_message WHERE entry = one.id);
    END IF;
    IF returns THEN
        UPDATE @schema@.limit_entry SET
            permit = NULL, worker = NULL, started = NULL, snapshot = NULL, charged = NULL,
            is_redelivered = is_redelivered OR _state <> 'returned',
            expires = CASE WHEN _state <> 'handed_over' THEN expires END
        WHERE id = one.id;
        UPDATE @schema@.limit_lock SET expires = NULL WHERE _state = 'handed_over' AND task_id = one.task_id AND entry = one.id;
    ELSE
        IF one.unique_key IS NOT NULL THEN
            PERFORM @schema@.limit_end_lock(one, _state, _now);
        END IF;
        DELETE FROM @schema@.limit_entry WHERE id = one.id;
        PERFORM @schema@.limit_delete_message(one.id);
        IF _state <> 'removed' THEN
            INSERT INTO @schema@.limit_known VALUES (one.id, _now + @memory@) ON CONFLICT DO NOTHING;
        END IF;
    END IF;
    UPDATE @schema@.limit_live_source SET waiting = waiting + returns::integer, running = running - 1 WHERE name = one.source;
    PERFORM @schema@.limit_place(ended.lane, _now, CASE WHEN returns THEN ARRAY[one] ELSE '{}' END, _running => -1);
    IF one.unique_key IS NOT NULL THEN
        PERFORM @schema@.limit_place(one.unique_key, _now);
    END IF;
END
$$;

-- Acts on what a client says of a permit, which it restores if necessary. Returns whether another has got its entry.
CREATE OR REPLACE FUNCTION @schema@.limit_report(_permit @schema@.limit_permit, _state text, _hostname text, _now float8) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    one @schema@.limit_entry;
BEGIN
    SELECT * INTO one FROM @schema@.limit_entry WHERE id = _permit.entry;
    IF one.permit IS DISTINCT FROM _permit.id THEN
        IF one.id IS NOT NULL AND one.permit IS NULL OR NOT EXISTS (SELECT FROM @schema@.limit_permit WHERE id = _permit.id) THEN
            PERFORM @schema@.limit_grant(_permit, one, _hostname, _now);
        END IF;
    END IF;
    IF _state NOT IN ('taken', 'acknowledged') THEN
        PERFORM @schema@.limit_release(_permit.id, _state, _now);
    ELSIF one.permit <> _permit.id THEN
        RETURN true;
    ELSIF _state = 'acknowledged' THEN
        PERFORM @schema@.limit_delete_message(_permit.entry);
    END IF;
    RETURN false;
END
$$;

-- Gives a client the new permit with this number for an entry that waits, and returns that as a Taken.
CREATE OR REPLACE FUNCTION @schema@.limit_take(_entry @schema@.limit_entry, _client @schema@.limit_client, _number integer, _now float8)
RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    permit text := concat_ws(':', _client.id, _client.number, _number);
BEGIN
    -- A task that has started before may continue from a checkpoint. A permit that is restored later gets no snapshot either.
    IF _entry.unique_key IS NOT NULL AND NOT _entry.is_redelivered THEN
        _entry.snapshot := (SELECT pg_current_snapshot() FROM @schema@.limit_message WHERE entry = _entry.id AND schema IS NOT NULL);
    END IF;
    PERFORM @schema@.limit_grant((permit, _client.id, _entry.id, _entry.lane, _now), _entry, _client.hostname, _now);
    RETURN jsonb_build_object(
        'hold', jsonb_build_object('permit', permit, 'entry', _entry.id, 'lane', _entry.lane),
        'source', _entry.source, 'is_redelivered', _entry.is_redelivered, 'waited', _now - _entry.since + _entry.age);
END
$$;

-- Takes the entries whose turns it is, up to _room, and of each source up to its count. It takes no further one after 8 MB.
CREATE OR REPLACE FUNCTION @schema@.limit_take_due(_sources text[], _counts numeric[], _room numeric, _client @schema@.limit_client, _now float8)
RETURNS jsonb[] LANGUAGE plpgsql AS $$
DECLARE
    taken jsonb[] := '{}';
    budget bigint := 8e6;
    next record;
    best record;
    chosen integer;
    one @schema@.limit_entry;
BEGIN
    WHILE cardinality(taken) < _room AND budget > 0 LOOP
        chosen := NULL;
        FOR i IN 1 .. cardinality(_sources) LOOP
            CONTINUE WHEN _counts[i] = 0;
            next := @schema@.limit_next_lane(_sources[i], _now);
            CONTINUE WHEN next.next_turn IS NULL;
            IF chosen IS NOT NULL THEN
                CONTINUE WHEN next.next_turn >= best.next_turn;
            END IF;
            best := next;
            chosen := i;
        END LOOP;
        EXIT WHEN chosen IS NULL;
        SELECT * INTO STRICT one FROM @schema@.limit_entry WHERE id = best.next_front;
        IF one.unique_key IS NOT NULL AND (@schema@.limit_runner(one.unique_key)).id IS NOT NULL THEN
            UPDATE @schema@.limit_entry SET home = lane, lane = unique_key WHERE id = one.id;
            PERFORM @schema@.limit_place(one.unique_key, _now, ARRAY[one]);
            PERFORM @schema@.limit_place(one.lane, _now, _left => one, _keeps_turn => false);
            CONTINUE;
        END IF;
        _counts[chosen] := _counts[chosen] - 1;
        budget := budget - one.bytes;
        -- First, because the lane's next front depends on it.
        PERFORM @schema@.limit_charge(one, best.next_due, _now);
        -- The rate keys of a source take turns too.
        PERFORM @schema@.limit_set_due(best.ready, _now, _now);
        taken := taken || @schema@.limit_take(one, _client, cardinality(taken), _now);
    END LOOP;
    RETURN taken;
END
$$;
