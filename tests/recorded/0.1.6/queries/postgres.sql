--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: scatterhoard_queries; Type: SCHEMA; Schema: -; Owner: app
--

CREATE SCHEMA scatterhoard_queries;


ALTER SCHEMA scatterhoard_queries OWNER TO app;

--
-- Name: shop; Type: SCHEMA; Schema: -; Owner: app
--

CREATE SCHEMA shop;


ALTER SCHEMA shop OWNER TO app;

--
-- Name: add_first_mark(integer); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.add_first_mark(id integer) RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  INSERT INTO scatterhoard_queries.marks (trigger_id, lane)
  SELECT id, 0 WHERE NOT EXISTS (SELECT FROM scatterhoard_queries.marks WHERE trigger_id = id)
$$;


ALTER FUNCTION scatterhoard_queries.add_first_mark(id integer) OWNER TO app;

--
-- Name: era(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.era() RETURNS text
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    AS $$
BEGIN
  RETURN (
    SELECT concat_ws(' ', pg_relation_filenode(tableoid), pg_relation_filenode('scatterhoard_queries.marks'),
      (SELECT sum(xmin::text::bigint) FROM pg_enum))
    FROM scatterhoard_queries.skips WHERE NOT is_called);
END $$;


ALTER FUNCTION scatterhoard_queries.era() OWNER TO app;

--
-- Name: exclude_vacuum(regclass); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.exclude_vacuum(target regclass) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '2s'
    AS $$
BEGIN
  EXECUTE concat('LOCK TABLE ONLY ', target, ' IN SHARE UPDATE EXCLUSIVE MODE');
END $$;


ALTER FUNCTION scatterhoard_queries.exclude_vacuum(target regclass) OWNER TO app;

--
-- Name: forget_skips(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.forget_skips() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '400ms'
    AS $$
BEGIN
  DELETE FROM scatterhoard_queries.marks WHERE trigger_id::text NOT IN (
    SELECT split_part(encode(tgargs, 'escape'), chr(92), 1) FROM pg_trigger WHERE tgname = 'scatterhoard_mark');
  IF scatterhoard_queries.era() IS NULL THEN
    ALTER SEQUENCE scatterhoard_queries.skips RESTART;
  END IF;
END $$;


ALTER FUNCTION scatterhoard_queries.forget_skips() OWNER TO app;

--
-- Name: format(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.format() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$SELECT 1$$;


ALTER FUNCTION scatterhoard_queries.format() OWNER TO app;

--
-- Name: is_repeatable(pg_proc); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.is_repeatable(f pg_proc) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $_$
BEGIN
  IF f.oid < 16384 THEN -- built in
    RETURN f.provolatile = 'i' OR f.provolatile = 's' AND f.proname ~ concat('^(',
      'array_to_(json|string)|concat|concat_ws|date|date_(add|part|subtract|trunc)|extract|format|generate_series|',
      'jsonb?_(agg|build_array|build_object|object_agg)|length|make_timestamptz|numeric|overlaps|row_to_json|',
      'time|timestamp|timestamptz|timezone|to_(char|date|json|jsonb|number|timestamp|tsvector)|.*to_tsquery|ts_headline)$');
  END IF;
  RETURN (f.provolatile = 'i' OR f.provolatile = 's' AND f.proname = 'unaccent')
    AND EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = f.oid AND deptype = 'e');
END $_$;


ALTER FUNCTION scatterhoard_queries.is_repeatable(f pg_proc) OWNER TO app;

--
-- Name: mark(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.mark() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
  id integer := TG_ARGV[0];
  own_lane integer := 0;
  -- The rollback of a savepoint undoes this setting together with the mark.
  marked text := current_setting('scatterhoard_queries.marked', true);
  entry text := concat('(', id, ' in ', pg_current_xact_id(), ')');
  skips_count bigint;
BEGIN
  IF strpos(marked, entry) > 0 THEN
    RETURN NULL;
  END IF;
  BEGIN
    -- A transaction owns a lane until it ends. So writers never wait for each other, and the last mark of a lane is
    -- always that of its last commit.
    WHILE NOT pg_try_advisory_xact_lock(id, own_lane) LOOP
      own_lane := own_lane + 1;
    END LOOP;
    -- A stricter transaction could fail to serialize. It leaves the previous mark to sweep().
    IF current_setting('transaction_isolation') = 'read committed' THEN
      UPDATE scatterhoard_queries.marks SET serial = DEFAULT, token = DEFAULT, created = DEFAULT WHERE ctid = (
        SELECT ctid FROM scatterhoard_queries.marks WHERE trigger_id = id AND lane = own_lane ORDER BY serial DESC LIMIT 1);
    END IF;
    IF NOT FOUND THEN
      INSERT INTO scatterhoard_queries.marks (trigger_id, lane) VALUES (id, own_lane);
    END IF;
  EXCEPTION WHEN OTHERS THEN
    -- The dependency of the trigger leads to the sequence, also if its schema is renamed or forbidden.
    SELECT nextval(seqrelid) INTO skips_count
    FROM pg_trigger t JOIN pg_depend ON classid = t.tableoid AND objid = t.oid JOIN pg_sequence ON seqrelid = refobjid
    WHERE tgrelid = TG_RELID AND tgname = TG_NAME AND refclassid = 'pg_class'::regclass;
    IF NOT FOUND THEN
      RAISE;
    ELSIF skips_count <= 10 OR mod(skips_count, 1000) = 0 THEN
      RAISE WARNING USING MESSAGE = 'no query is cached, because Scatterhoard cannot mark writes: ' || SQLERRM,
        HINT = 'Install the cached queries again.';
    END IF;
  END;
  marked := set_config('scatterhoard_queries.marked', concat(marked, entry), true);
  RETURN NULL;
END $$;


ALTER FUNCTION scatterhoard_queries.mark() OWNER TO app;

--
-- Name: marks_of(integer); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.marks_of(id integer, OUT tokens text, OUT age double precision) RETURNS record
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET row_security TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
  serial_max bigint := pg_sequence_last_value(pg_get_serial_sequence('scatterhoard_queries.marks', 'serial'));
  lane_end integer := 2147483647;
  newest record;
BEGIN
  LOOP
    SELECT * INTO newest FROM scatterhoard_queries.marks WHERE trigger_id = id AND lane < lane_end
    ORDER BY lane DESC, serial DESC LIMIT 1;
    EXIT WHEN NOT FOUND;
    IF newest.serial > coalesce(serial_max, 0) THEN
      -- The sequence was set back, so this mark would hide newer ones.
      tokens := NULL;
      RETURN;
    END IF;
    tokens := concat(tokens, newest.token);
    age := least(age, date_part('epoch', clock_timestamp() - newest.created));
    lane_end := newest.lane;
  END LOOP;
END $$;


ALTER FUNCTION scatterhoard_queries.marks_of(id integer, OUT tokens text, OUT age double precision) OWNER TO app;

--
-- Name: obstacle(oid); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.obstacle(target oid) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
  result text;
BEGIN
  SELECT CASE
      WHEN relkind IN ('v', 'm') THEN 'is a view'
      WHEN relkind = 'f' THEN 'is a foreign table'
      WHEN relkind = 'p' OR relispartition THEN 'is partitioned, or a partition'
      WHEN relkind <> 'r' THEN 'is not a table'
      WHEN relpersistence <> 'p' THEN 'is temporary or unlogged'
      WHEN relhassubclass OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target) THEN 'uses table inheritance'
      WHEN relrowsecurity THEN 'has row-level security'
      WHEN EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = target) THEN 'is written by a subscription'
    END
  INTO result FROM pg_class WHERE oid = target;
  RETURN CASE WHEN FOUND THEN result ELSE 'does not exist' END;
END $$;


ALTER FUNCTION scatterhoard_queries.obstacle(target oid) OWNER TO app;

--
-- Name: relations(text[]); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.relations(identifiers text[]) RETURNS TABLE(name text, unqualified text)
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
DECLARE
  reserved text[] := ARRAY(SELECT word FROM pg_get_keywords() WHERE catcode IN ('R', 'T'));
  identifier text;
  parts name[];
  qualifier name;
BEGIN
  FOREACH identifier IN ARRAY identifiers LOOP
    CONTINUE WHEN identifier = ANY (reserved);
    parts := parse_ident(identifier);
    qualifier := parts[cardinality(parts) - 1];
    RETURN QUERY
    SELECT concat_ws('.', quote_ident(qualifier), quote_ident(relname)), relname::text
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relname = parts[cardinality(parts)] AND relkind NOT IN ('i', 'I', 'c')
      AND CASE WHEN qualifier IS NULL THEN pg_table_is_visible(c.oid) ELSE qualifier IN (nspname, 'pg_temp') END;
  END LOOP;
END $$;


ALTER FUNCTION scatterhoard_queries.relations(identifiers text[]) OWNER TO app;

--
-- Name: scope(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.scope(OUT server text, OUT settings text, OUT isolation text, OUT has_written boolean, OUT may_switch_role boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  SELECT concat(pg_postmaster_start_time(), ' ', oid) INTO server FROM pg_database WHERE datname = current_database();
  settings := ARRAY[
    current_database(), current_user, session_user, current_schemas(true)::text,
    current_setting('TimeZone'), current_setting('DateStyle'), current_setting('IntervalStyle'),
    current_setting('extra_float_digits'), current_setting('bytea_output'), current_setting('client_encoding'),
    current_setting('lc_monetary'), current_setting('lc_numeric'), current_setting('lc_time'),
    current_setting('default_text_search_config'), current_setting('array_nulls'), current_setting('transform_null_equals')
  ]::text[];
  isolation := current_setting('transaction_isolation');
  has_written := pg_current_xact_id_if_assigned() IS NOT NULL;
  may_switch_role := EXISTS (
    SELECT FROM pg_roles WHERE oid >= 16384 AND rolname <> session_user AND pg_has_role(session_user, oid, 'MEMBER'));
END $$;


ALTER FUNCTION scatterhoard_queries.scope(OUT server text, OUT settings text, OUT isolation text, OUT has_written boolean, OUT may_switch_role boolean) OWNER TO app;

--
-- Name: sweep(); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.sweep() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '100ms'
    SET jit TO 'off'
    AS $$
BEGIN
  IF NOT current_setting('transaction_read_only')::boolean THEN
    DELETE FROM scatterhoard_queries.marks WHERE ctid = ANY (ARRAY(
      SELECT m.ctid
      FROM scatterhoard_queries.marks m
      JOIN (SELECT trigger_id, lane, max(serial) AS last FROM scatterhoard_queries.marks GROUP BY 1, 2) lanes
        USING (trigger_id, lane)
      WHERE m.serial < last
      LIMIT 100000 FOR UPDATE OF m SKIP LOCKED));
  END IF;
END $$;


ALTER FUNCTION scatterhoard_queries.sweep() OWNER TO app;

--
-- Name: trigger_of(oid); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.trigger_of(target oid, OUT id integer, OUT edition text) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
  SELECT split_part(encode(tgargs, 'escape'), chr(92), 1), t.xmin INTO id, edition
  FROM pg_trigger t
  WHERE tgrelid = target AND tgname = 'scatterhoard_mark' AND tgenabled = 'A'
    AND tgtype = 62 -- BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE, FOR EACH STATEMENT
    AND tgfoid = 'scatterhoard_queries.mark'::regproc
    AND ARRAY(SELECT refobjid FROM pg_depend WHERE classid = t.tableoid AND objid = t.oid)
      @> ARRAY['scatterhoard_queries.marks'::regclass, 'scatterhoard_queries.skips'::regclass]::oid[];
END $$;


ALTER FUNCTION scatterhoard_queries.trigger_of(target oid, OUT id integer, OUT edition text) OWNER TO app;

--
-- Name: unrepeatable(text[], text[], text[]); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.unrepeatable(calls text[], fields text[], operators text[]) RETURNS text
    LANGUAGE plpgsql STABLE
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
DECLARE
  identifier text;
  parts name[];
  result text;
BEGIN
  FOREACH identifier IN ARRAY calls || fields LOOP
    parts := parse_ident(identifier);
    SELECT 'the function ' || quote_ident(proname) INTO result FROM pg_proc f
    WHERE proname = parts[cardinality(parts)] AND NOT scatterhoard_queries.is_repeatable(f) AND CASE
      WHEN identifier = ANY (calls) THEN cardinality(parts) > 1 OR pg_function_is_visible(f.oid)
      ELSE f.oid >= 16384 AND (SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = proargtypes[0]) END;
    IF FOUND THEN
      RETURN result;
    END IF;
  END LOOP;
  SELECT 'the operator ' || oprname INTO result FROM pg_operator o JOIN pg_proc f ON f.oid = oprcode
  WHERE oprname = ANY (operators::name[]) AND o.oid >= 16384 AND provolatile <> 'i';
  RETURN result;
END $$;


ALTER FUNCTION scatterhoard_queries.unrepeatable(calls text[], fields text[], operators text[]) OWNER TO app;

--
-- Name: unwatch(regclass); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.unwatch(target regclass) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '400ms'
    AS $$
BEGIN
  PERFORM scatterhoard_queries.exclude_vacuum(target);
  EXECUTE concat('DROP TRIGGER IF EXISTS scatterhoard_mark ON ', target);
END $$;


ALTER FUNCTION scatterhoard_queries.unwatch(target regclass) OWNER TO app;

--
-- Name: versions(text[]); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.versions(names text[]) RETURNS TABLE(name text, version text, problem text, age double precision, has_namesake boolean)
    LANGUAGE plpgsql STABLE
    SET lock_timeout TO '100ms'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
DECLARE
  era text := scatterhoard_queries.era();
  target oid;
  watcher record;
  marks record;
BEGIN
  FOREACH name IN ARRAY names LOOP
    target := to_regclass(name);
    watcher := scatterhoard_queries.trigger_of(target);
    marks := scatterhoard_queries.marks_of(watcher.id);
    age := marks.age;
    problem := coalesce(scatterhoard_queries.obstacle(target), CASE
      WHEN NOT has_any_column_privilege(target, 'SELECT') THEN 'is not readable for this role'
      WHEN watcher.id IS NULL THEN 'has no working trigger; install the cached queries'
      WHEN era IS NULL THEN 'may have writes that were not marked; install the cached queries again'
      WHEN marks.tokens IS NULL THEN 'has no valid mark; install the cached queries again'
    END);
    SELECT
      CASE WHEN problem IS NULL THEN encode(sha256(convert_to(concat_ws(' ',
        era, target, c.xmin, watcher.edition, marks.tokens, has_table_privilege(target, 'SELECT'),
        ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = target AND attnum > 0 ORDER BY attnum)), 'UTF8')), 'hex') END,
      EXISTS (SELECT FROM pg_class other WHERE other.relname = c.relname AND other.oid <> target)
    INTO version, has_namesake FROM pg_class c WHERE c.oid = target;
    RETURN NEXT;
  END LOOP;
END $$;


ALTER FUNCTION scatterhoard_queries.versions(names text[]) OWNER TO app;

--
-- Name: watch(text, text); Type: FUNCTION; Schema: scatterhoard_queries; Owner: app
--

CREATE FUNCTION scatterhoard_queries.watch(table_name text, application text) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '400ms'
    AS $_$
DECLARE
  target regclass := to_regclass(table_name);
  -- Also the first key of advisory locks. Applications mostly use small numbers for theirs.
  id integer := 1e9 + floor(random() * 1e9);
BEGIN
  IF (scatterhoard_queries.marks_of((scatterhoard_queries.trigger_of(target)).id)).tokens IS NOT NULL THEN
    RETURN;
  ELSIF scatterhoard_queries.obstacle(target) IS NOT NULL THEN
    -- An earlier trigger may refer to objects that no installation repairs.
    PERFORM scatterhoard_queries.unwatch(target) FROM pg_trigger WHERE tgrelid = target AND tgname = 'scatterhoard_mark';
    RETURN;
  END IF;
  PERFORM scatterhoard_queries.exclude_vacuum(target);
  -- The condition is always true. It makes PostgreSQL refuse to drop these objects without the triggers.
  EXECUTE concat(
    'CREATE OR REPLACE TRIGGER scatterhoard_mark BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON ', target,
    $when$ WHEN ('scatterhoard_queries.marks'::regclass <> 'scatterhoard_queries.skips'::regclass) $when$,
    'EXECUTE FUNCTION scatterhoard_queries.mark(', id, ')');
  EXECUTE concat('ALTER TABLE ', target, ' ENABLE ALWAYS TRIGGER scatterhoard_mark');
  EXECUTE concat('COMMENT ON TRIGGER scatterhoard_mark ON ', target, ' IS ', quote_nullable(application));
  PERFORM scatterhoard_queries.add_first_mark(id);
END $_$;


ALTER FUNCTION scatterhoard_queries.watch(table_name text, application text) OWNER TO app;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: books; Type: TABLE; Schema: public; Owner: app
--

CREATE TABLE public.books (
    id integer NOT NULL,
    title text NOT NULL,
    price numeric(6,2),
    printed timestamp with time zone NOT NULL,
    meta jsonb NOT NULL
);


ALTER TABLE public.books OWNER TO app;

--
-- Name: marks; Type: TABLE; Schema: scatterhoard_queries; Owner: app
--

CREATE TABLE scatterhoard_queries.marks (
    trigger_id integer NOT NULL,
    lane integer NOT NULL,
    serial bigint NOT NULL,
    token uuid DEFAULT gen_random_uuid() NOT NULL,
    created timestamp with time zone DEFAULT clock_timestamp() NOT NULL
)
WITH (vacuum_truncate='false');


ALTER TABLE scatterhoard_queries.marks OWNER TO app;

--
-- Name: marks_serial_seq; Type: SEQUENCE; Schema: scatterhoard_queries; Owner: app
--

ALTER TABLE scatterhoard_queries.marks ALTER COLUMN serial ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME scatterhoard_queries.marks_serial_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: skips; Type: SEQUENCE; Schema: scatterhoard_queries; Owner: app
--

CREATE SEQUENCE scatterhoard_queries.skips
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


ALTER TABLE scatterhoard_queries.skips OWNER TO app;

--
-- Name: Orders; Type: TABLE; Schema: shop; Owner: app
--

CREATE TABLE shop."Orders" (
    id integer NOT NULL,
    title text,
    customer uuid,
    seal bytea
);


ALTER TABLE shop."Orders" OWNER TO app;

--
-- Data for Name: books; Type: TABLE DATA; Schema: public; Owner: app
--

COPY public.books (id, title, price, printed, meta) FROM stdin;
1	Tea	19.90	2031-03-01 05:30:00.001+00	{"a": [1]}
2	ü	\N	2031-03-01 05:30:00.001+00	[]
\.


--
-- Data for Name: marks; Type: TABLE DATA; Schema: scatterhoard_queries; Owner: app
--

COPY scatterhoard_queries.marks (trigger_id, lane, serial, token, created) FROM stdin;
1695965689	0	4	b136060c-ef8a-49c7-9d28-30d1ee5d7aa2	2027-01-09 18:38:53.554523+00
1905854500	0	5	2cf57dd5-b782-48f4-a67f-890fc6a375da	2027-01-09 18:38:53.566694+00
\.


--
-- Data for Name: Orders; Type: TABLE DATA; Schema: shop; Owner: app
--

COPY shop."Orders" (id, title, customer, seal) FROM stdin;
1	Tea	00000000-0000-0000-0000-0000000000ab	\\x00ff
\.


--
-- Name: marks_serial_seq; Type: SEQUENCE SET; Schema: scatterhoard_queries; Owner: app
--

SELECT pg_catalog.setval('scatterhoard_queries.marks_serial_seq', 5, true);


--
-- Name: skips; Type: SEQUENCE SET; Schema: scatterhoard_queries; Owner: app
--

SELECT pg_catalog.setval('scatterhoard_queries.skips', 1, false);


--
-- Name: books books_pkey; Type: CONSTRAINT; Schema: public; Owner: app
--

ALTER TABLE ONLY public.books
    ADD CONSTRAINT books_pkey PRIMARY KEY (id);


--
-- Name: marks marks_pkey; Type: CONSTRAINT; Schema: scatterhoard_queries; Owner: app
--

ALTER TABLE ONLY scatterhoard_queries.marks
    ADD CONSTRAINT marks_pkey PRIMARY KEY (trigger_id, lane, serial, token);


--
-- Name: Orders Orders_pkey; Type: CONSTRAINT; Schema: shop; Owner: app
--

ALTER TABLE ONLY shop."Orders"
    ADD CONSTRAINT "Orders_pkey" PRIMARY KEY (id);


--
-- Name: books scatterhoard_mark; Type: TRIGGER; Schema: public; Owner: app
--

CREATE TRIGGER scatterhoard_mark BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE ON public.books FOR EACH STATEMENT WHEN ((('scatterhoard_queries.marks'::regclass)::oid <> ('scatterhoard_queries.skips'::regclass)::oid)) EXECUTE FUNCTION scatterhoard_queries.mark('1695965689');

ALTER TABLE public.books ENABLE ALWAYS TRIGGER scatterhoard_mark;


--
-- Name: TRIGGER scatterhoard_mark ON books; Type: COMMENT; Schema: public; Owner: app
--

COMMENT ON TRIGGER scatterhoard_mark ON public.books IS 'django:queries';


--
-- Name: Orders scatterhoard_mark; Type: TRIGGER; Schema: shop; Owner: app
--

CREATE TRIGGER scatterhoard_mark BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE ON shop."Orders" FOR EACH STATEMENT WHEN ((('scatterhoard_queries.marks'::regclass)::oid <> ('scatterhoard_queries.skips'::regclass)::oid)) EXECUTE FUNCTION scatterhoard_queries.mark('1905854500');

ALTER TABLE shop."Orders" ENABLE ALWAYS TRIGGER scatterhoard_mark;


--
-- Name: TRIGGER scatterhoard_mark ON "Orders"; Type: COMMENT; Schema: shop; Owner: app
--

COMMENT ON TRIGGER scatterhoard_mark ON shop."Orders" IS 'orders';


--
-- Name: SCHEMA scatterhoard_queries; Type: ACL; Schema: -; Owner: app
--

GRANT USAGE ON SCHEMA scatterhoard_queries TO PUBLIC;


--
-- Name: TABLE marks; Type: ACL; Schema: scatterhoard_queries; Owner: app
--

GRANT SELECT ON TABLE scatterhoard_queries.marks TO PUBLIC;


--
-- Name: SEQUENCE marks_serial_seq; Type: ACL; Schema: scatterhoard_queries; Owner: app
--

GRANT SELECT ON SEQUENCE scatterhoard_queries.marks_serial_seq TO PUBLIC;


--
-- Name: SEQUENCE skips; Type: ACL; Schema: scatterhoard_queries; Owner: app
--

GRANT SELECT,USAGE ON SEQUENCE scatterhoard_queries.skips TO PUBLIC;


--
-- PostgreSQL database dump complete
--


