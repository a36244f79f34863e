-- The tables and functions of dlock's PostgreSQL backend. The first client creates them in its current schema.

-- dlock's advisory locks use 1684827243 as the first key, and last only for one transaction.
SELECT pg_advisory_xact_lock(1684827243, 0);

CREATE SEQUENCE IF NOT EXISTS dlock_versions;

CREATE TABLE IF NOT EXISTS dlock_records (
    name text COLLATE "C" PRIMARY KEY,
    version bigint NOT NULL,
    bytes bytea NOT NULL
) WITH (fillfactor = 50);

CREATE TABLE IF NOT EXISTS dlock_sessions (
    id bigint PRIMARY KEY,
    expires timestamptz NOT NULL,
    -- The server process of the client's listening connection, or 0 if there is none.
    listener integer NOT NULL
);

CREATE INDEX IF NOT EXISTS dlock_sessions_expires ON dlock_sessions (expires);

CREATE TABLE IF NOT EXISTS dlock_fences (
    name text COLLATE "C" PRIMARY KEY,
    token bigint NOT NULL
);

-- Makes the current transaction wait for the disk and for any synchronous standby, whatever the configuration is.
CREATE OR REPLACE FUNCTION dlock_commit_durably() RETURNS text LANGUAGE sql AS $$
    SELECT set_config('synchronous_commit', 'on', true)
$$;

CREATE OR REPLACE FUNCTION dlock_write(names text[], expected bigint[], contents bytea[], topics text[])
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    new_version bigint;
    commit_mode text;
BEGIN
    -- Most writes replace one record and notify nobody, which needs only the lock on that row.
    IF cardinality(names) = 1 AND expected[1] <> 0 AND length(contents[1]) > 0 AND cardinality(topics) = 0 THEN
        UPDATE dlock_records SET version = nextval('dlock_versions'), bytes = contents[1]
        WHERE name = names[1] AND version = expected[1]
        RETURNING version, dlock_commit_durably() INTO new_version, commit_mode;
        RETURN new_version;
    END IF;
    -- Row locks cannot cover a missing record. The order prevents deadlocks.
    PERFORM pg_advisory_xact_lock(1684827243, hashtext(name)) FROM unnest(names) AS name ORDER BY hashtext(name);
    FOR i IN 1..cardinality(names) LOOP
        IF expected[i] <> coalesce((SELECT version FROM dlock_records WHERE name = names[i] FOR UPDATE), 0) THEN
            RETURN NULL;
        END IF;
    END LOOP;
    PERFORM dlock_commit_durably();
    new_version := nextval('dlock_versions');
    FOR i IN 1..cardinality(names) LOOP
        IF length(contents[i]) = 0 THEN
            DELETE FROM dlock_records WHERE name = names[i];
        ELSIF expected[i] = 0 THEN
            INSERT INTO dlock_records VALUES (names[i], new_version, contents[i]);
        ELSE
            UPDATE dlock_records SET version = new_version, bytes = contents[i] WHERE name = names[i];
        END IF;
    END LOOP;
    FOR i IN 1..cardinality(topics) LOOP
        PERFORM pg_notify('dlock', topics[i]);
    END LOOP;
    RETURN new_version;
END
$$;

-- Aborts the current transaction if a greater token has been used for the resource. The row lock makes a later holder
-- wait until this transaction ends.
CREATE OR REPLACE FUNCTION dlock_fence(resource text, fencing_token bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO dlock_fences AS fence VALUES (resource, fencing_token)
    ON CONFLICT (name) DO UPDATE SET token = fencing_token WHERE fence.token <= fencing_token;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'fencing token % of % is stale', fencing_token, quote_literal(resource) USING ERRCODE = 'LK001';
    END IF;
END
$$;

-- A caller may have any search_path.
DO $$
BEGIN
    EXECUTE format('ALTER FUNCTION dlock_fence(text, bigint) SET search_path = %I, pg_temp', current_schema());
END
$$;
