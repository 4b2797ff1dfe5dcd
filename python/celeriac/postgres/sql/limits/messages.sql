-- The message of an entry. One that has come from a row (`rows.sql`) names the schema of its broker, and obeys the revokes there.
--
-- In this schema, it also takes the row's part in the end of its task (`broker/ends.sql`), which locks and deletes it without the
-- store's lock. Neither side waits for the other. An exchange may return the entry meanwhile, but gives it to nobody.

CREATE OR REPLACE FUNCTION @schema@.limit_is_own(_schema text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT '"' || _schema || '"' = '@schema@'
$$;

-- The header celeriac_revoked that a claim would add, or NULL. The broker may be gone, or closed to this role.
CREATE OR REPLACE FUNCTION @schema@.limit_revoked(_message @schema@.limit_message) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    headers jsonb;
BEGIN
    IF @schema@.limit_is_own(_message.schema) THEN
        headers := CASE WHEN @schema@.is_revoked(_message.task_key, _message.stamps) THEN @schema@.flagged_by(NULL, _message.stamps) END;
    ELSIF _message.schema IS NOT NULL THEN
        EXECUTE format('SELECT %1$I.flagged_by(NULL, $2) WHERE %1$I.is_revoked($1, $2)', _message.schema)
        INTO headers USING _message.task_key, _message.stamps;
    END IF;
    RETURN headers ->> 'celeriac_revoked';
EXCEPTION WHEN invalid_schema_name OR syntax_error_or_access_rule_violation THEN
    RETURN NULL;
END
$$;

-- Whether an entry that waits will never run: it is revoked, or has had its end.
CREATE OR REPLACE FUNCTION @schema@.limit_is_void(_entry text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT @schema@.limit_revoked(one) IS NULL FROM @schema@.limit_message AS one WHERE entry = _entry) IS NOT TRUE;
END
$$;

-- Adds to each Taken what is known of its row, and returns their messages. It leaves out those that an earlier run has ended or is
-- ending. Their client's next complete report then lacks these permits, which returns or ends their entries.
CREATE OR REPLACE FUNCTION @schema@.limit_hand_out(_taken jsonb, OUT taken jsonb[], OUT contents bytea[]) LANGUAGE plpgsql AS $$
DECLARE
    one jsonb;
    message @schema@.limit_message;
BEGIN
    taken := '{}';
    contents := '{}';
    FOR i IN 0 .. jsonb_array_length(_taken) - 1 LOOP
        one := _taken -> i;
        IF (one -> 'is_redelivered')::boolean THEN
            SELECT * INTO message FROM @schema@.limit_message WHERE entry = one #>> '{hold, entry}' FOR KEY SHARE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
        ELSE
            SELECT * INTO message FROM @schema@.limit_message WHERE entry = one #>> '{hold, entry}';
        END IF;
        taken := taken || (one || jsonb_build_object(
            'revoked', @schema@.limit_revoked(message),
            'origin', CASE WHEN @schema@.limit_is_own(message.schema) THEN
                jsonb_build_object('database', @schema@.database_mark(), 'schema', message.schema, 'row', message.row_id) END));
        contents := contents || message.content;
    END LOOP;
END
$$;

-- Acknowledges an entry, so that it returns no more. If the end that has locked its message fails, only a repair deletes that.
CREATE OR REPLACE FUNCTION @schema@.limit_delete_message(_entry text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM @schema@.limit_message WHERE entry = (SELECT entry FROM @schema@.limit_message WHERE entry = _entry FOR UPDATE SKIP LOCKED);
END
$$;

-- Whether a permit still has its entry, which nobody else then gets before the commit. It is NULL if the entry is acknowledged.
CREATE OR REPLACE FUNCTION @schema@.limit_pin(_entry text, _permit text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- A worker without the permit must not keep its holder from the lock.
    PERFORM FROM @schema@.limit_message
    WHERE entry = _entry AND (SELECT permit FROM @schema@.limit_entry WHERE id = _entry) = _permit FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        -- An exchange may have committed between that snapshot and the lock.
        RETURN (SELECT permit FROM @schema@.limit_entry WHERE id = _entry) IS NOT DISTINCT FROM _permit;
    END IF;
    RETURN (SELECT false FROM @schema@.limit_message WHERE entry = _entry);
END
$$;
