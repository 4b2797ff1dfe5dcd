-- Installs version 1 of celeriac's broker, unless it is there. It is one statement, so it is atomic wherever it runs.
DO $install$
BEGIN
-- The key spells "celeriac".
PERFORM pg_advisory_xact_lock(7162249965369647459);
-- Opening a catalog shows this session what others have created while it waited.
PERFORM FROM pg_catalog.pg_namespace LIMIT 1;
IF to_regclass('@schema@.version') IS NOT NULL THEN
    RETURN;
END IF;
-- IF NOT EXISTS would need the right to create schemas even if this one exists.
IF to_regnamespace('@schema@') IS NULL THEN
    CREATE SCHEMA @schema@;
END IF;

@include tables.sql
@include transactions.sql
@include topology.sql
@include waking.sql
@include owners.sql
@include sweeping.sql
@include sending.sql
@include polling.sql
@include queues.sql
@include revokes.sql
@include ledgers.sql
INSERT INTO @schema@.version VALUES (1, 1);
END
$install$;
