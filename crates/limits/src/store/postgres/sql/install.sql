-- Installs version 1 of celeriac's limit store, unless it is there. It is one statement, so it is atomic wherever it runs.
DO $install$
BEGIN
-- Workers that start together wait for the first.
SET LOCAL lock_timeout = 0;
-- The broker's installation has the same key, because it may create the same schema.
PERFORM pg_advisory_xact_lock(7162249965369647459);
-- Opening a catalog shows this session what others have created while it waited.
PERFORM FROM pg_catalog.pg_namespace LIMIT 1;
IF to_regclass('@schema@.limit_version') IS NOT NULL THEN
    RETURN;
END IF;
-- IF NOT EXISTS would need the right to create schemas even if this one exists.
IF to_regnamespace('@schema@') IS NULL THEN
    CREATE SCHEMA @schema@;
END IF;

@include tables.sql
@include sources.sql
@include rates.sql
@include passing.sql
@include lanes.sql
@include unique.sql
@include permits.sql
@include offers.sql
@include clients.sql
@include rows.sql
@include repair.sql
@include exchange.sql
@include list.sql
INSERT INTO @schema@.limit_clock VALUES (0, NULL, 0, 0, 0, 0, NULL);
INSERT INTO @schema@.limit_version VALUES (1, 1);
END
$install$;
