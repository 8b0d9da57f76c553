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
CREATE SCHEMA "Shop";
CREATE SCHEMA scatterhoard_outbox;
CREATE FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
    BEGIN
      IF TG_NAME = 'scatterhoard_outbox_printed-2_29d3f2fc_update' THEN
        BEGIN
          SELECT r."id"::text COLLATE "C" AS "id", 1 INTO one FROM old_rows r;
          LOCK TABLE ONLY "Shop"."scatterhoard_outbox_printed-2" IN ROW EXCLUSIVE MODE;
          PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"Shop"."scatterhoard_outbox_printed-2"'::regclass, 'INSERT') AND NOT row_security_active('"Shop"."scatterhoard_outbox_printed-2"'::regclass)) AND r."id"::text COLLATE "C" = one."id";
        EXCEPTION WHEN OTHERS THEN
          FOUND := false;
        END;
        IF FOUND THEN
          BEGIN
          id_sequence := pg_get_serial_sequence('"Shop"."scatterhoard_outbox_printed-2"', 'id');
          IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
            id_lock := '"Shop"."scatterhoard_skipped_printed-2"'::regclass;
            FOR attempt IN 1..2147483647 LOOP
              id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
                THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
              EXIT WHEN id_base IS NOT NULL;
              IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
            END LOOP;
          END IF;
        EXCEPTION WHEN OTHERS OR query_canceled THEN
          IF id_lock IS NOT NULL THEN
            PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
              WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
          END IF;
          IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
        END;
        IF id_base IS NULL THEN INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) VALUES (2807233776079699, 'item:' || one."id"::text COLLATE "C");
        ELSE INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 2807233776079699, 'item:' || one."id"::text COLLATE "C");
        END IF;
          RETURN NULL;
        END IF;
      END IF;
      BEGIN
        IF TG_LEVEL = 'ROW' THEN
          IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['item:' || OLD."id"::text COLLATE "C"]]; END IF;
          IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['item:' || NEW."id"::text COLLATE "C"]]; END IF;
        ELSIF TG_OP = 'UPDATE' THEN
          names := ARRAY(SELECT ARRAY['item:' || r."id"::text COLLATE "C"] FROM old_rows r
            UNION ALL SELECT ARRAY['item:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
        ELSIF TG_OP = 'INSERT' THEN
          names := ARRAY(SELECT ARRAY['item:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
        ELSIF TG_OP = 'DELETE' THEN
          names := ARRAY(SELECT ARRAY['item:' || r."id"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
        END IF;
        LOCK TABLE ONLY "Shop"."scatterhoard_outbox_printed-2" IN ROW EXCLUSIVE MODE;
        IF NOT (has_table_privilege('"Shop"."scatterhoard_outbox_printed-2"'::regclass, 'INSERT') AND NOT row_security_active('"Shop"."scatterhoard_outbox_printed-2"'::regclass)) THEN
          INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) SELECT 0, '' WHERE false;
          IF row_security_active('"Shop"."scatterhoard_outbox_printed-2"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
            FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"Shop"."scatterhoard_outbox_printed-2"'::regclass AND polcmd IN ('*', 'a')
            AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
        END IF;
      EXCEPTION WHEN OTHERS THEN
        names := NULL;
        BEGIN
          IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'item:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
          IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'item:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
        EXCEPTION WHEN OTHERS THEN
          names := NULL;
        END;
        BEGIN
        LOCK TABLE ONLY "Shop"."scatterhoard_outbox_printed-2" IN ROW EXCLUSIVE MODE;
        IF NOT (has_table_privilege('"Shop"."scatterhoard_outbox_printed-2"'::regclass, 'INSERT') AND NOT row_security_active('"Shop"."scatterhoard_outbox_printed-2"'::regclass)) THEN
          INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) SELECT 0, '' WHERE false;
          IF row_security_active('"Shop"."scatterhoard_outbox_printed-2"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
            FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"Shop"."scatterhoard_outbox_printed-2"'::regclass AND polcmd IN ('*', 'a')
            AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
        END IF;
        EXCEPTION WHEN OTHERS THEN
          SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
            JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
            WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
            AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
            AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
          IF skips < 100 OR mod(skips, 1000) = 0 THEN
            RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_printed-2: ' || SQLERRM,
              HINT = 'Run hoard-writer outbox status.';
          END IF;
          IF FOUND THEN RETURN NULL; END IF;
        END;
      END;
      IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
        BEGIN
          id_sequence := pg_get_serial_sequence('"Shop"."scatterhoard_outbox_printed-2"', 'id');
          IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
            id_lock := '"Shop"."scatterhoard_skipped_printed-2"'::regclass;
            FOR attempt IN 1..2147483647 LOOP
              id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
                THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
              EXIT WHEN id_base IS NOT NULL;
              IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
            END LOOP;
          END IF;
        EXCEPTION WHEN OTHERS OR query_canceled THEN
          IF id_lock IS NOT NULL THEN
            PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
              WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
          END IF;
          IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
        END;
        IF id_base IS NULL THEN INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) VALUES (2807233776079699, names[1][1]);
        ELSE INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 2807233776079699, names[1][1]);
        END IF;
        RETURN NULL;
      ELSIF cardinality(names) = 0 THEN
        RETURN NULL;
      ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
        list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
        IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
          BEGIN
          id_sequence := pg_get_serial_sequence('"Shop"."scatterhoard_outbox_printed-2"', 'id');
          IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
            id_lock := '"Shop"."scatterhoard_skipped_printed-2"'::regclass;
            FOR attempt IN 1..2147483647 LOOP
              id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
                THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
              EXIT WHEN id_base IS NOT NULL;
              IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
            END LOOP;
          END IF;
        EXCEPTION WHEN OTHERS OR query_canceled THEN
          IF id_lock IS NOT NULL THEN
            PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
              WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
          END IF;
          IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
        END;
        IF id_base IS NULL THEN INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) SELECT 2807233776079699, unnest(list1);
        ELSE INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 2807233776079699, unnest(list1)) AS entries;
        END IF;
          RETURN NULL;
        END IF;
      END IF;
      BEGIN
          id_sequence := pg_get_serial_sequence('"Shop"."scatterhoard_outbox_printed-2"', 'id');
          IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
            id_lock := '"Shop"."scatterhoard_skipped_printed-2"'::regclass;
            FOR attempt IN 1..2147483647 LOOP
              id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
                THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
              EXIT WHEN id_base IS NOT NULL;
              IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
            END LOOP;
          END IF;
        EXCEPTION WHEN OTHERS OR query_canceled THEN
          IF id_lock IS NOT NULL THEN
            PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
              WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
          END IF;
          IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
        END;
        IF id_base IS NULL THEN INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (template, name) VALUES (4811071935298537, 'item:');
        ELSE INSERT INTO "Shop"."scatterhoard_outbox_printed-2" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 4811071935298537, 'item:');
        END IF;
      RETURN NULL;
    END
    $$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[]; list2 text[]; list3 text[]; list4 text[]; list5 text[]; list6 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_0a427d24_update' THEN
    BEGIN
      SELECT r."id"::text COLLATE "C" AS "id", r."site"::text COLLATE "C" AS "site", r."slug"::text COLLATE "C" AS "slug", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."id"::text COLLATE "C" = one."id" AND r."site"::text COLLATE "C" = one."site" AND r."slug"::text COLLATE "C" = one."slug";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 6, 1)) - (6) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8936903119094764, 'front'), (3380397947249842, 'post:' || one."id"::text COLLATE "C"), (7408685492348571, 'post:' || replace(replace(one."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(one."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':')), (4990408893839648, 'post:' || one."site"::text COLLATE "C" || '/' || one."id"::text COLLATE "C" || '.html'), (1788482593214235, '#feed'), (1453311380111633, '#site:' || one."site"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8936903119094764, 'front'), (id_base + 2, 3380397947249842, 'post:' || one."id"::text COLLATE "C"), (id_base + 3, 7408685492348571, 'post:' || replace(replace(one."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(one."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':')), (id_base + 4, 4990408893839648, 'post:' || one."site"::text COLLATE "C" || '/' || one."id"::text COLLATE "C" || '.html'), (id_base + 5, 1788482593214235, '#feed'), (id_base + 6, 1453311380111633, '#site:' || one."site"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['front', 'post:' || OLD."id"::text COLLATE "C", 'post:' || replace(replace(OLD."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(OLD."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || OLD."site"::text COLLATE "C" || '/' || OLD."id"::text COLLATE "C" || '.html', '#feed', '#site:' || OLD."site"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['front', 'post:' || NEW."id"::text COLLATE "C", 'post:' || replace(replace(NEW."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(NEW."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || NEW."site"::text COLLATE "C" || '/' || NEW."id"::text COLLATE "C" || '.html', '#feed', '#site:' || NEW."site"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['front', 'post:' || r."id"::text COLLATE "C", 'post:' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || r."site"::text COLLATE "C" || '/' || r."id"::text COLLATE "C" || '.html', '#feed', '#site:' || r."site"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['front', 'post:' || r."id"::text COLLATE "C", 'post:' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || r."site"::text COLLATE "C" || '/' || r."id"::text COLLATE "C" || '.html', '#feed', '#site:' || r."site"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['front', 'post:' || r."id"::text COLLATE "C", 'post:' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || r."site"::text COLLATE "C" || '/' || r."id"::text COLLATE "C" || '.html', '#feed', '#site:' || r."site"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['front', 'post:' || r."id"::text COLLATE "C", 'post:' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':') || ':' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ':', chr(92) || ':'), 'post:' || r."site"::text COLLATE "C" || '/' || r."id"::text COLLATE "C" || '.html', '#feed', '#site:' || r."site"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'front' || chr(39) || ', ' || chr(39) || 'post:' || chr(39) || ' || r."id"::text COLLATE "C", ' || chr(39) || 'post:' || chr(39) || ' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ' || chr(39) || ':' || chr(39) || ', chr(92) || ' || chr(39) || ':' || chr(39) || ') || ' || chr(39) || ':' || chr(39) || ' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ' || chr(39) || ':' || chr(39) || ', chr(92) || ' || chr(39) || ':' || chr(39) || '), ' || chr(39) || 'post:' || chr(39) || ' || r."site"::text COLLATE "C" || ' || chr(39) || '/' || chr(39) || ' || r."id"::text COLLATE "C" || ' || chr(39) || '.html' || chr(39) || ', ' || chr(39) || '#feed' || chr(39) || ', ' || chr(39) || '#site:' || chr(39) || ' || r."site"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'front' || chr(39) || ', ' || chr(39) || 'post:' || chr(39) || ' || r."id"::text COLLATE "C", ' || chr(39) || 'post:' || chr(39) || ' || replace(replace(r."site"::text COLLATE "C", chr(92), chr(92) || chr(92)), ' || chr(39) || ':' || chr(39) || ', chr(92) || ' || chr(39) || ':' || chr(39) || ') || ' || chr(39) || ':' || chr(39) || ' || replace(replace(r."slug"::text COLLATE "C", chr(92), chr(92) || chr(92)), ' || chr(39) || ':' || chr(39) || ', chr(92) || ' || chr(39) || ':' || chr(39) || '), ' || chr(39) || 'post:' || chr(39) || ' || r."site"::text COLLATE "C" || ' || chr(39) || '/' || chr(39) || ' || r."id"::text COLLATE "C" || ' || chr(39) || '.html' || chr(39) || ', ' || chr(39) || '#feed' || chr(39) || ', ' || chr(39) || '#site:' || chr(39) || ' || r."site"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1], names[1][2], names[1][3], names[1][4], names[1][5], names[1][6]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 6, 1)) - (6) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8936903119094764, names[1][1]), (3380397947249842, names[1][2]), (7408685492348571, names[1][3]), (4990408893839648, names[1][4]), (1788482593214235, names[1][5]), (1453311380111633, names[1][6]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8936903119094764, names[1][1]), (id_base + 2, 3380397947249842, names[1][2]), (id_base + 3, 7408685492348571, names[1][3]), (id_base + 4, 4990408893839648, names[1][4]), (id_base + 5, 1788482593214235, names[1][5]), (id_base + 6, 1453311380111633, names[1][6]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    list2 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][2:2]) it WHERE it IS NOT NULL);
    list3 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][3:3]) it WHERE it IS NOT NULL);
    list4 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][4:4]) it WHERE it IS NOT NULL);
    list5 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][5:5]) it WHERE it IS NOT NULL);
    list6 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][6:6]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) + cardinality(list2) + cardinality(list3) + cardinality(list4) <= 100000 AND 0 + cardinality(list5) + cardinality(list6) <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1) + cardinality(list2) + cardinality(list3) + cardinality(list4) + cardinality(list5) + cardinality(list6), 1)) - (cardinality(list1) + cardinality(list2) + cardinality(list3) + cardinality(list4) + cardinality(list5) + cardinality(list6)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 8936903119094764, unnest(list1) UNION ALL SELECT 3380397947249842, unnest(list2) UNION ALL SELECT 7408685492348571, unnest(list3) UNION ALL SELECT 4990408893839648, unnest(list4) UNION ALL SELECT 1788482593214235, unnest(list5) UNION ALL SELECT 1453311380111633, unnest(list6);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 8936903119094764, unnest(list1) UNION ALL SELECT 3380397947249842, unnest(list2) UNION ALL SELECT 7408685492348571, unnest(list3) UNION ALL SELECT 4990408893839648, unnest(list4) UNION ALL SELECT 1788482593214235, unnest(list5) UNION ALL SELECT 1453311380111633, unnest(list6)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 4, 1)) - (4) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8936903119094764, 'front'), (9006019185269759, 'post:'), (1788482593214235, '#feed'), (6725874996526817, '#posts');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8936903119094764, 'front'), (id_base + 2, 9006019185269759, 'post:'), (id_base + 3, 1788482593214235, '#feed'), (id_base + 4, 6725874996526817, '#posts');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_15ebe6ec_update' THEN
    BEGIN
      SELECT r."id"::text COLLATE "C" AS "id", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."id"::text COLLATE "C" = one."id";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8651440491196801, 'order:' || one."id"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8651440491196801, 'order:' || one."id"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['order:' || OLD."id"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['order:' || NEW."id"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['order:' || r."id"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['order:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['order:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['order:' || r."id"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'order:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'order:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8651440491196801, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8651440491196801, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 8651440491196801, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 8651440491196801, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (2137270215233490, 'order:');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 2137270215233490, 'order:');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_8f5cc86e_update' THEN
    BEGIN
      SELECT r."address"::text COLLATE "C" AS "address", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."address"::text COLLATE "C" = one."address";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (3271047178344624, 'mail:' || lower(one."address"::text COLLATE "default") COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 3271047178344624, 'mail:' || lower(one."address"::text COLLATE "default") COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['mail:' || lower(OLD."address"::text COLLATE "default") COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['mail:' || lower(NEW."address"::text COLLATE "default") COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['mail:' || lower(r."address"::text COLLATE "default") COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['mail:' || lower(r."address"::text COLLATE "default") COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['mail:' || lower(r."address"::text COLLATE "default") COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['mail:' || lower(r."address"::text COLLATE "default") COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'mail:' || chr(39) || ' || lower(r."address"::text COLLATE "default") COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'mail:' || chr(39) || ' || lower(r."address"::text COLLATE "default") COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (3271047178344624, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 3271047178344624, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 3271047178344624, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 3271047178344624, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (2974601970281543, 'mail:');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 2974601970281543, 'mail:');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_bd1515b6_update' THEN
    BEGIN
      SELECT r."id"::text COLLATE "C" AS "id", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."id"::text COLLATE "C" = one."id";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8783181805364029, 'log:' || one."id"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8783181805364029, 'log:' || one."id"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['log:' || OLD."id"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['log:' || NEW."id"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['log:' || r."id"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['log:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['log:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['log:' || r."id"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'log:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'log:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8783181805364029, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8783181805364029, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 8783181805364029, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 8783181805364029, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (74376242850475, 'log:');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 74376242850475, 'log:');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_bdd1303e_update' THEN
    BEGIN
      SELECT r."title"::text COLLATE "C" AS "title", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."title"::text COLLATE "C" = one."title";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (3082236066444105, 'note:' || one."title"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 3082236066444105, 'note:' || one."title"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['note:' || OLD."title"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['note:' || NEW."title"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['note:' || r."title"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['note:' || r."title"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['note:' || r."title"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['note:' || r."title"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'note:' || chr(39) || ' || r."title"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'note:' || chr(39) || ' || r."title"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (3082236066444105, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 3082236066444105, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 3082236066444105, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 3082236066444105, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (5543348225576188, 'note:');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 5543348225576188, 'note:');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_c26f7b08_update' THEN
    BEGIN
      SELECT r."The Id"::text COLLATE "C" AS "The Id", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."The Id"::text COLLATE "C" = one."The Id";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (4760776258602507, ('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(one."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 21)));
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 4760776258602507, ('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(one."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(one."The Id"::text COLLATE "C", '-', ''), 21)));
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(OLD."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(OLD."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(OLD."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(OLD."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(OLD."The Id"::text COLLATE "C", '-', ''), 21))]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(NEW."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(NEW."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(NEW."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(NEW."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(NEW."The Id"::text COLLATE "C", '-', ''), 21))]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(r."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 21))] FROM old_rows r
        UNION ALL SELECT ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(r."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 21))] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(r."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 21))] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY[('é' || chr(39) || 's ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' ' || chr(58) || 'x') || lower(substr(replace(r."The Id"::text COLLATE "C", '-', ''), 1, 8) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 9, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 13, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 17, 4) || '-' || substr(replace(r."The Id"::text COLLATE "C", '-', ''), 21))] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[(' || chr(39) || 'é' || chr(39) || ' || chr(39) || ' || chr(39) || 's ' || chr(39) || ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' || chr(39) || ' ' || chr(39) || ' || chr(58) || ' || chr(39) || 'x' || chr(39) || ') || lower(substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 1, 8) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 9, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 13, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 17, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 21))]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[(' || chr(39) || 'é' || chr(39) || ' || chr(39) || ' || chr(39) || 's ' || chr(39) || ' || chr(37) || chr(63) || chr(59) || chr(92) || chr(36) || ' || chr(39) || ' ' || chr(39) || ' || chr(58) || ' || chr(39) || 'x' || chr(39) || ') || lower(substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 1, 8) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 9, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 13, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 17, 4) || ' || chr(39) || '-' || chr(39) || ' || substr(replace(r."The Id"::text COLLATE "C", ' || chr(39) || '-' || chr(39) || ', ' || chr(39) || chr(39) || '), 21))]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (4760776258602507, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 4760776258602507, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 4760776258602507, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 4760776258602507, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (8123452737308800, '#odd');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 8123452737308800, '#odd');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_d3c3002b_update' THEN
    BEGIN
      SELECT r."id"::text COLLATE "C" AS "id", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."id"::text COLLATE "C" = one."id";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (4486984913317150, 'user:' || one."id"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 4486984913317150, 'user:' || one."id"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['user:' || OLD."id"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['user:' || NEW."id"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['user:' || r."id"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['user:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['user:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['user:' || r."id"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'user:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'user:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (4486984913317150, names[1][1]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 4486984913317150, names[1][1]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) <= 100000 AND 0 <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1), 1)) - (cardinality(list1)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 4486984913317150, unnest(list1);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 4486984913317150, unnest(list1)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 1, 1)) - (1) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (744954341729862, 'user:');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 744954341729862, 'user:');
    END IF;
  RETURN NULL;
END
$$;
CREATE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE names text[]; one record; skips bigint; id_sequence regclass; id_lock regclass; id_base bigint; list1 text[]; list2 text[]; list3 text[];
BEGIN
  IF TG_NAME = 'scatterhoard_outbox_cache_dc48f0ea_update' THEN
    BEGIN
      SELECT r."id"::text COLLATE "C" AS "id", 1 INTO one FROM old_rows r;
      LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
      PERFORM FROM new_rows r WHERE NOT EXISTS (SELECT FROM old_rows OFFSET 1) AND (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) AND r."id"::text COLLATE "C" = one."id";
    EXCEPTION WHEN OTHERS THEN
      FOUND := false;
    END;
    IF FOUND THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 3, 1)) - (3) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (7530541668053729, 'third-constant'), (722944203696156, 'third:' || one."id"::text COLLATE "C"), (2624161673792693, '#third-tag:' || one."id"::text COLLATE "C");
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 7530541668053729, 'third-constant'), (id_base + 2, 722944203696156, 'third:' || one."id"::text COLLATE "C"), (id_base + 3, 2624161673792693, '#third-tag:' || one."id"::text COLLATE "C");
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
    IF TG_LEVEL = 'ROW' THEN
      IF TG_OP <> 'INSERT' THEN names := ARRAY[ARRAY['third-constant', 'third:' || OLD."id"::text COLLATE "C", '#third-tag:' || OLD."id"::text COLLATE "C"]]; END IF;
      IF TG_OP <> 'DELETE' THEN names := names || ARRAY[ARRAY['third-constant', 'third:' || NEW."id"::text COLLATE "C", '#third-tag:' || NEW."id"::text COLLATE "C"]]; END IF;
    ELSIF TG_OP = 'UPDATE' THEN
      names := ARRAY(SELECT ARRAY['third-constant', 'third:' || r."id"::text COLLATE "C", '#third-tag:' || r."id"::text COLLATE "C"] FROM old_rows r
        UNION ALL SELECT ARRAY['third-constant', 'third:' || r."id"::text COLLATE "C", '#third-tag:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 200001);
    ELSIF TG_OP = 'INSERT' THEN
      names := ARRAY(SELECT ARRAY['third-constant', 'third:' || r."id"::text COLLATE "C", '#third-tag:' || r."id"::text COLLATE "C"] FROM new_rows r LIMIT 100001);
    ELSIF TG_OP = 'DELETE' THEN
      names := ARRAY(SELECT ARRAY['third-constant', 'third:' || r."id"::text COLLATE "C", '#third-tag:' || r."id"::text COLLATE "C"] FROM old_rows r LIMIT 100001);
    END IF;
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
  EXCEPTION WHEN OTHERS THEN
    names := NULL;
    BEGIN
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'INSERT' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'third-constant' || chr(39) || ', ' || chr(39) || 'third:' || chr(39) || ' || r."id"::text COLLATE "C", ' || chr(39) || '#third-tag:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, OLD; END IF;
      IF TG_LEVEL = 'ROW' AND TG_OP <> 'DELETE' THEN EXECUTE ('SELECT ' || chr(36) || '1 || ARRAY[ARRAY[' || chr(39) || 'third-constant' || chr(39) || ', ' || chr(39) || 'third:' || chr(39) || ' || r."id"::text COLLATE "C", ' || chr(39) || '#third-tag:' || chr(39) || ' || r."id"::text COLLATE "C"]] FROM (SELECT (' || chr(36) || '2).*) AS r') INTO names USING names, NEW; END IF;
    EXCEPTION WHEN OTHERS THEN
      names := NULL;
    END;
    BEGIN
    LOCK TABLE ONLY "scatterhoard_outbox"."scatterhoard_outbox_cache" IN ROW EXCLUSIVE MODE;
    IF NOT (has_table_privilege('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass, 'INSERT') AND NOT row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass)) THEN
      INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 0, '' WHERE false;
      IF row_security_active('"scatterhoard_outbox"."scatterhoard_outbox_cache"') AND NOT (SELECT bool_or(polpermissive AND test = 'true') AND bool_and(polpermissive OR test = 'true')
        FROM pg_policy, pg_get_expr(coalesce(polwithcheck, polqual), polrelid) AS test WHERE polrelid = '"scatterhoard_outbox"."scatterhoard_outbox_cache"'::regclass AND polcmd IN ('*', 'a')
        AND EXISTS (SELECT FROM unnest(polroles) AS it WHERE pg_has_role((SELECT oid FROM pg_roles WHERE rolname = current_user), nullif(it, 0), 'USAGE') IS NOT FALSE)) IS TRUE THEN RAISE 'row-level security applies'; END IF;
    END IF;
    EXCEPTION WHEN OTHERS THEN
      SELECT nextval(c.oid) INTO skips FROM pg_trigger t JOIN pg_depend d ON classid = t.tableoid AND objid = t.oid
        JOIN pg_depend owned USING (refclassid, refobjid) JOIN pg_class c ON c.oid = owned.objid
        WHERE tgname = TG_NAME AND d.deptype = 'n' AND owned.deptype = 'a'
        AND tgrelid = ANY (ARRAY(SELECT pg_partition_ancestors(TG_RELID)::oid) || TG_RELID)
        AND CASE relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END;
      IF skips < 100 OR mod(skips, 1000) = 0 THEN
        RAISE WARNING USING MESSAGE = 'cached values stay old, because a trigger cannot append to scatterhoard_outbox_cache: ' || SQLERRM,
          HINT = 'Run hoard-writer outbox status.';
      END IF;
      IF FOUND THEN RETURN NULL; END IF;
    END;
  END;
  IF (names[1:1] = names[2:3] OR array_length(names, 1) = 1) AND num_nulls(names[1][1], names[1][2], names[1][3]) = 0 THEN
    BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 3, 1)) - (3) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (7530541668053729, names[1][1]), (722944203696156, names[1][2]), (2624161673792693, names[1][3]);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 7530541668053729, names[1][1]), (id_base + 2, 722944203696156, names[1][2]), (id_base + 3, 2624161673792693, names[1][3]);
    END IF;
    RETURN NULL;
  ELSIF cardinality(names) = 0 THEN
    RETURN NULL;
  ELSIF array_length(names, 1) < 100001 OR TG_OP = 'UPDATE' AND array_length(names, 1) < 200001 THEN
    list1 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][1:1]) it WHERE it IS NOT NULL);
    list2 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][2:2]) it WHERE it IS NOT NULL);
    list3 := ARRAY(SELECT DISTINCT it FROM unnest(names[:][3:3]) it WHERE it IS NOT NULL);
    IF 0 + cardinality(list1) + cardinality(list2) <= 100000 AND 0 + cardinality(list3) <= 1000 THEN
      BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + cardinality(list1) + cardinality(list2) + cardinality(list3), 1)) - (cardinality(list1) + cardinality(list2) + cardinality(list3)) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) SELECT 7530541668053729, unnest(list1) UNION ALL SELECT 722944203696156, unnest(list2) UNION ALL SELECT 2624161673792693, unnest(list3);
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE SELECT id_base + row_number() OVER (), * FROM (SELECT 7530541668053729, unnest(list1) UNION ALL SELECT 722944203696156, unnest(list2) UNION ALL SELECT 2624161673792693, unnest(list3)) AS entries;
    END IF;
      RETURN NULL;
    END IF;
  END IF;
  BEGIN
      id_sequence := pg_get_serial_sequence('"scatterhoard_outbox"."scatterhoard_outbox_cache"', 'id');
      IF has_sequence_privilege(id_sequence, 'UPDATE') AND has_sequence_privilege(id_sequence, 'SELECT, USAGE') AND coalesce(pg_sequence_last_value(id_sequence), 0) >= 0 THEN
        id_lock := '"scatterhoard_outbox"."scatterhoard_skipped_cache"'::regclass;
        FOR attempt IN 1..2147483647 LOOP
          id_base := CASE WHEN pg_try_advisory_lock('pg_class'::regclass::int, id_lock::int)
            THEN setval(id_sequence, greatest(coalesce(pg_sequence_last_value(id_sequence), 0) + 3, 1)) - (3) * pg_advisory_unlock('pg_class'::regclass::int, id_lock::int)::int END;
          EXIT WHEN id_base IS NOT NULL;
          IF attempt > 50 THEN PERFORM pg_sleep(0.001); END IF;
        END LOOP;
      END IF;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
      IF id_lock IS NOT NULL THEN
        PERFORM pg_advisory_unlock('pg_class'::regclass::int, id_lock::int) FROM pg_locks l
          WHERE (l.locktype, l.pid, l.classid, l.objid, l.objsubid) = ('advisory', pg_backend_pid(), 'pg_class'::regclass, id_lock, 2);
      END IF;
      IF left(SQLSTATE, 2) NOT IN ('22', '42') THEN RAISE; END IF;
    END;
    IF id_base IS NULL THEN INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (template, name) VALUES (7530541668053729, 'third-constant'), (1095338469578184, 'third:'), (2635419523249769, '#third-all');
    ELSE INSERT INTO "scatterhoard_outbox"."scatterhoard_outbox_cache" (id, template, name) OVERRIDING SYSTEM VALUE VALUES (id_base + 1, 7530541668053729, 'third-constant'), (id_base + 2, 1095338469578184, 'third:'), (id_base + 3, 2635419523249769, '#third-all');
    END IF;
  RETURN NULL;
END
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE "Shop".items (
    id integer
);
CREATE TABLE "Shop".orders (
    id integer
)
PARTITION BY RANGE (id);
CREATE TABLE "Shop"."scatterhoard_outbox_printed-2" (
    id bigint NOT NULL,
    template bigint DEFAULT 0 NOT NULL,
    created timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C"
)
WITH (vacuum_truncate='false', autovacuum_vacuum_scale_factor='0');
ALTER TABLE "Shop"."scatterhoard_outbox_printed-2" ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME "Shop"."scatterhoard_outbox_printed-2_id_seq"
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE SEQUENCE "Shop"."scatterhoard_skipped_printed-2"
    START WITH 2
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE "Shop"."scatterhoard_skipped_printed-2" OWNED BY "Shop"."scatterhoard_outbox_printed-2".template;
CREATE TABLE "Shop"."scatterhoard_templates_printed-2" (
    id bigint NOT NULL,
    kind text NOT NULL,
    pattern text NOT NULL,
    is_retired bigint NOT NULL
);
CREATE TABLE public."Odd.Name" (
    "The Id" character(32)
);
CREATE TABLE public.users (
    id numeric(9,0)
);
CREATE TABLE public.admins (
)
INHERITS (public.users);
CREATE TABLE public.edited (
    id bigint
);
CREATE TABLE public.high (
    id integer
);
CREATE TABLE public.logs (
    id uuid
);
CREATE TABLE public.low (
    id integer
);
CREATE TABLE public.mails (
    address text
);
CREATE TABLE public.notes (
    title text
);
CREATE TABLE public.posts (
    id integer NOT NULL,
    site text,
    slug character varying(9),
    likes integer
);
CREATE TABLE scatterhoard_outbox.scatterhoard_outbox_cache (
    id bigint NOT NULL,
    template bigint DEFAULT 0 NOT NULL,
    created timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C"
)
WITH (vacuum_truncate='false', autovacuum_vacuum_scale_factor='0');
ALTER TABLE scatterhoard_outbox.scatterhoard_outbox_cache ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME scatterhoard_outbox.scatterhoard_outbox_cache_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE SEQUENCE scatterhoard_outbox.scatterhoard_skipped_cache
    START WITH 2
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE scatterhoard_outbox.scatterhoard_skipped_cache OWNED BY scatterhoard_outbox.scatterhoard_outbox_cache.template;
CREATE TABLE scatterhoard_outbox.scatterhoard_templates_cache (
    id bigint NOT NULL,
    kind text NOT NULL,
    pattern text NOT NULL,
    is_retired bigint NOT NULL
);
ALTER TABLE ONLY "Shop".orders ATTACH PARTITION public.high FOR VALUES FROM (10) TO (20);
ALTER TABLE ONLY "Shop".orders ATTACH PARTITION public.low FOR VALUES FROM (0) TO (10);
INSERT INTO "Shop".items VALUES (1);
INSERT INTO "Shop"."scatterhoard_outbox_printed-2" OVERRIDING SYSTEM VALUE VALUES (1, 2807233776079699, '2027-01-09 18:45:09.070618+00', 'item:1');
INSERT INTO "Shop"."scatterhoard_templates_printed-2" VALUES (2807233776079699, 'key', 'item:${id}', 0);
INSERT INTO "Shop"."scatterhoard_templates_printed-2" VALUES (4811071935298537, 'prefix', 'item:', 0);
INSERT INTO public."Odd.Name" VALUES ('A0EEBC999C0B4EF8BB6D6BB9BD380A11');
INSERT INTO public.admins VALUES (1);
INSERT INTO public.edited VALUES (1);
INSERT INTO public.low VALUES (1);
INSERT INTO public.mails VALUES ('Ann@Example');
INSERT INTO public.notes VALUES ('0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');
INSERT INTO public.posts VALUES (4, 'd', 'four', 0);
INSERT INTO public.posts VALUES (1, 'a', 'x:\y', 1);
INSERT INTO public.posts VALUES (2, 'b', 'zwei', 0);
INSERT INTO public.posts VALUES (5, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (6, NULL, NULL, NULL);
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (1, 6650325500352392, '2027-01-09 18:44:58.881406+00', 'first-constant');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (2, 7521724184948663, '2027-01-09 18:44:58.881981+00', 'first:1');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (3, 7393867680348472, '2027-01-09 18:44:58.881993+00', '#first-tag:1');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (5, 2023498549294061, '2027-01-09 18:45:00.666911+00', 'second-constant');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (6, 8290465252513540, '2027-01-09 18:45:00.667221+00', 'second:');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (7, 5714013566010543, '2027-01-09 18:45:00.667227+00', '#second-all');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (9, 7530541668053729, '2027-01-09 18:45:04.815624+00', 'third-constant');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (10, 1095338469578184, '2027-01-09 18:45:04.816055+00', 'third:');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (11, 2635419523249769, '2027-01-09 18:45:04.816097+00', '#third-all');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (12, 8936903119094764, '2027-01-09 18:45:08.221203+00', 'front');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (13, 3380397947249842, '2027-01-09 18:45:08.221408+00', 'post:1');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (14, 7408685492348571, '2027-01-09 18:45:08.221413+00', 'post:a:x\:\\y');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (15, 4990408893839648, '2027-01-09 18:45:08.221417+00', 'post:a/1.html');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (16, 1788482593214235, '2027-01-09 18:45:08.221421+00', '#feed');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (17, 1453311380111633, '2027-01-09 18:45:08.221425+00', '#site:a');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (18, 8936903119094764, '2027-01-09 18:45:08.243388+00', 'front');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (19, 3380397947249842, '2027-01-09 18:45:08.243435+00', 'post:2');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (20, 7408685492348571, '2027-01-09 18:45:08.243443+00', 'post:b:two');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (21, 7408685492348571, '2027-01-09 18:45:08.243447+00', 'post:b:zwei');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (22, 4990408893839648, '2027-01-09 18:45:08.243453+00', 'post:b/2.html');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (23, 1788482593214235, '2027-01-09 18:45:08.243458+00', '#feed');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (24, 1453311380111633, '2027-01-09 18:45:08.243464+00', '#site:b');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (25, 8936903119094764, '2027-01-09 18:45:08.251943+00', 'front');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (26, 3380397947249842, '2027-01-09 18:45:08.251965+00', 'post:3');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (27, 7408685492348571, '2027-01-09 18:45:08.251969+00', 'post:c:three');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (28, 4990408893839648, '2027-01-09 18:45:08.251973+00', 'post:c/3.html');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (29, 1788482593214235, '2027-01-09 18:45:08.251976+00', '#feed');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (30, 1453311380111633, '2027-01-09 18:45:08.251979+00', '#site:c');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (31, 8936903119094764, '2027-01-09 18:45:08.265211+00', 'front');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (32, 3380397947249842, '2027-01-09 18:45:08.265252+00', 'post:5');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (33, 3380397947249842, '2027-01-09 18:45:08.265257+00', 'post:6');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (34, 1788482593214235, '2027-01-09 18:45:08.265265+00', '#feed');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (35, 3271047178344624, '2027-01-09 18:45:08.276963+00', 'mail:ann@example');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (36, 4760776258602507, '2027-01-09 18:45:08.293239+00', 'é''s %?;\$ :xa0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (37, 3082236066444105, '2027-01-09 18:45:08.765336+00', 'note:0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (38, 8651440491196801, '2027-01-09 18:45:09.078321+00', 'order:1');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (39, 4486984913317150, '2027-01-09 18:45:09.092242+00', 'user:1');
INSERT INTO scatterhoard_outbox.scatterhoard_outbox_cache OVERRIDING SYSTEM VALUE VALUES (40, 74376242850475, '2027-01-09 18:45:09.101433+00', 'log:');
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (74376242850475, 'prefix', 'log:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (744954341729862, 'prefix', 'user:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (1095338469578184, 'prefix', 'third:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (1453311380111633, 'tag', '#site:${site}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (1788482593214235, 'tag', '#feed', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (2137270215233490, 'prefix', 'order:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (2635419523249769, 'tag', '#third-all', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (2974601970281543, 'prefix', 'mail:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (3082236066444105, 'key', 'note:${title}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (3271047178344624, 'key', 'mail:${address:lower}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (3380397947249842, 'key', 'post:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (4486984913317150, 'key', 'user:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (4760776258602507, 'key', 'é''s %?;\$ :x${"The Id":uuid}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (6650325500352392, 'key', 'first-constant', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (4990408893839648, 'key', 'post:${site}/${id}.html', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (7393867680348472, 'tag', '#first-tag:${id}', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (5543348225576188, 'prefix', 'note:', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (7521724184948663, 'key', 'first:${id}', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (6725874996526817, 'tag', '#posts', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (7408685492348571, 'key', 'post:${site,slug}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (7530541668053729, 'key', 'third-constant', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (2023498549294061, 'key', 'second-constant', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (5714013566010543, 'tag', '#second-all', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8164314154551244, 'tag', '#second-tag:${id}', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8290465252513540, 'prefix', 'second:', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8305811427317587, 'key', 'second:${id}', 1);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (722944203696156, 'key', 'third:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (2624161673792693, 'tag', '#third-tag:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8123452737308800, 'tag', '#odd', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8651440491196801, 'key', 'order:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8783181805364029, 'key', 'log:${id}', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (8936903119094764, 'key', 'front', 0);
INSERT INTO scatterhoard_outbox.scatterhoard_templates_cache VALUES (9006019185269759, 'prefix', 'post:', 0);
SELECT pg_catalog.setval('"Shop"."scatterhoard_outbox_printed-2_id_seq"', 1, true);
SELECT pg_catalog.setval('"Shop"."scatterhoard_skipped_printed-2"', 2, false);
SELECT pg_catalog.setval('scatterhoard_outbox.scatterhoard_outbox_cache_id_seq', 40, true);
SELECT pg_catalog.setval('scatterhoard_outbox.scatterhoard_skipped_cache', 2, false);
ALTER TABLE ONLY "Shop"."scatterhoard_outbox_printed-2"
    ADD CONSTRAINT "scatterhoard_outbox_printed-2_pkey" PRIMARY KEY (id, created);
ALTER TABLE ONLY "Shop"."scatterhoard_templates_printed-2"
    ADD CONSTRAINT "scatterhoard_templates_printed-2_pkey" PRIMARY KEY (id);
ALTER TABLE ONLY public.posts
    ADD CONSTRAINT posts_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.posts
    ADD CONSTRAINT posts_slug_key UNIQUE (slug);
ALTER TABLE ONLY scatterhoard_outbox.scatterhoard_outbox_cache
    ADD CONSTRAINT scatterhoard_outbox_cache_pkey PRIMARY KEY (id, created);
ALTER TABLE ONLY scatterhoard_outbox.scatterhoard_templates_cache
    ADD CONSTRAINT scatterhoard_templates_cache_pkey PRIMARY KEY (id);
CREATE TRIGGER scatterhoard_outbox_cache_15ebe6ec_row AFTER INSERT OR DELETE OR UPDATE ON "Shop".orders FOR EACH ROW WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec();
ALTER TABLE "Shop".orders ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_15ebe6ec_row;
CREATE TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate AFTER TRUNCATE ON "Shop".orders FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec();
ALTER TABLE "Shop".orders ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate;
CREATE TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_delete" AFTER DELETE ON "Shop".items REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('"Shop"."scatterhoard_outbox_printed-2"'::regclass IS NOT NULL)) EXECUTE FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"();
ALTER TABLE "Shop".items ENABLE ALWAYS TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_delete";
CREATE TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_insert" AFTER INSERT ON "Shop".items REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('"Shop"."scatterhoard_outbox_printed-2"'::regclass IS NOT NULL)) EXECUTE FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"();
ALTER TABLE "Shop".items ENABLE ALWAYS TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_insert";
CREATE TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_truncate" AFTER TRUNCATE ON "Shop".items FOR EACH STATEMENT WHEN (('"Shop"."scatterhoard_outbox_printed-2"'::regclass IS NOT NULL)) EXECUTE FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"();
ALTER TABLE "Shop".items ENABLE ALWAYS TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_truncate";
CREATE TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_update" AFTER UPDATE ON "Shop".items REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('"Shop"."scatterhoard_outbox_printed-2"'::regclass IS NOT NULL)) EXECUTE FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"();
ALTER TABLE "Shop".items ENABLE ALWAYS TRIGGER "scatterhoard_outbox_printed-2_29d3f2fc_update";
CREATE TRIGGER scatterhoard_outbox_cache_0a427d24_delete AFTER DELETE ON public.posts REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24();
ALTER TABLE public.posts ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_0a427d24_delete;
CREATE TRIGGER scatterhoard_outbox_cache_0a427d24_insert AFTER INSERT ON public.posts REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24();
ALTER TABLE public.posts ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_0a427d24_insert;
CREATE TRIGGER scatterhoard_outbox_cache_0a427d24_truncate AFTER TRUNCATE ON public.posts FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24();
ALTER TABLE public.posts ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_0a427d24_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_0a427d24_update AFTER UPDATE ON public.posts REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24();
ALTER TABLE public.posts ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_0a427d24_update;
CREATE TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate AFTER TRUNCATE ON public.high FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec();
ALTER TABLE public.high ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate AFTER TRUNCATE ON public.low FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec();
ALTER TABLE public.low ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_15ebe6ec_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_8f5cc86e_delete AFTER DELETE ON public.mails REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e();
ALTER TABLE public.mails ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_8f5cc86e_delete;
CREATE TRIGGER scatterhoard_outbox_cache_8f5cc86e_insert AFTER INSERT ON public.mails REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e();
ALTER TABLE public.mails ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_8f5cc86e_insert;
CREATE TRIGGER scatterhoard_outbox_cache_8f5cc86e_truncate AFTER TRUNCATE ON public.mails FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e();
ALTER TABLE public.mails ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_8f5cc86e_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_8f5cc86e_update AFTER UPDATE ON public.mails REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e();
ALTER TABLE public.mails ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_8f5cc86e_update;
CREATE TRIGGER scatterhoard_outbox_cache_bd1515b6_delete AFTER DELETE ON public.logs REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6();
ALTER TABLE public.logs ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bd1515b6_delete;
CREATE TRIGGER scatterhoard_outbox_cache_bd1515b6_insert AFTER INSERT ON public.logs REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6();
ALTER TABLE public.logs ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bd1515b6_insert;
CREATE TRIGGER scatterhoard_outbox_cache_bd1515b6_truncate AFTER TRUNCATE ON public.logs FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6();
ALTER TABLE public.logs ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bd1515b6_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_bd1515b6_update AFTER UPDATE ON public.logs REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6();
ALTER TABLE public.logs ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bd1515b6_update;
CREATE TRIGGER scatterhoard_outbox_cache_bdd1303e_delete AFTER DELETE ON public.notes REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e();
ALTER TABLE public.notes ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bdd1303e_delete;
CREATE TRIGGER scatterhoard_outbox_cache_bdd1303e_insert AFTER INSERT ON public.notes REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e();
ALTER TABLE public.notes ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bdd1303e_insert;
CREATE TRIGGER scatterhoard_outbox_cache_bdd1303e_truncate AFTER TRUNCATE ON public.notes FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e();
ALTER TABLE public.notes ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bdd1303e_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_bdd1303e_update AFTER UPDATE ON public.notes REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e();
ALTER TABLE public.notes ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_bdd1303e_update;
CREATE TRIGGER scatterhoard_outbox_cache_c26f7b08_delete AFTER DELETE ON public."Odd.Name" REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08();
ALTER TABLE public."Odd.Name" ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_c26f7b08_delete;
CREATE TRIGGER scatterhoard_outbox_cache_c26f7b08_insert AFTER INSERT ON public."Odd.Name" REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08();
ALTER TABLE public."Odd.Name" ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_c26f7b08_insert;
CREATE TRIGGER scatterhoard_outbox_cache_c26f7b08_truncate AFTER TRUNCATE ON public."Odd.Name" FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08();
ALTER TABLE public."Odd.Name" ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_c26f7b08_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_c26f7b08_update AFTER UPDATE ON public."Odd.Name" REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08();
ALTER TABLE public."Odd.Name" ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_c26f7b08_update;
CREATE TRIGGER scatterhoard_outbox_cache_d3c3002b_row AFTER INSERT OR DELETE OR UPDATE ON public.admins FOR EACH ROW WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b();
ALTER TABLE public.admins ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_d3c3002b_row;
CREATE TRIGGER scatterhoard_outbox_cache_d3c3002b_row AFTER INSERT OR DELETE OR UPDATE ON public.users FOR EACH ROW WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b();
ALTER TABLE public.users ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_d3c3002b_row;
CREATE TRIGGER scatterhoard_outbox_cache_d3c3002b_truncate AFTER TRUNCATE ON public.admins FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b();
ALTER TABLE public.admins ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_d3c3002b_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_d3c3002b_truncate AFTER TRUNCATE ON public.users FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b();
ALTER TABLE public.users ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_d3c3002b_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_dc48f0ea_delete AFTER DELETE ON public.edited REFERENCING OLD TABLE AS old_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea();
ALTER TABLE public.edited ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_dc48f0ea_delete;
CREATE TRIGGER scatterhoard_outbox_cache_dc48f0ea_insert AFTER INSERT ON public.edited REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea();
ALTER TABLE public.edited ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_dc48f0ea_insert;
CREATE TRIGGER scatterhoard_outbox_cache_dc48f0ea_truncate AFTER TRUNCATE ON public.edited FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea();
ALTER TABLE public.edited ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_dc48f0ea_truncate;
CREATE TRIGGER scatterhoard_outbox_cache_dc48f0ea_update AFTER UPDATE ON public.edited REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows FOR EACH STATEMENT WHEN (('scatterhoard_outbox.scatterhoard_outbox_cache'::regclass IS NOT NULL)) EXECUTE FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea();
ALTER TABLE public.edited ENABLE ALWAYS TRIGGER scatterhoard_outbox_cache_dc48f0ea_update;
GRANT USAGE ON SCHEMA scatterhoard_outbox TO PUBLIC;
REVOKE ALL ON FUNCTION "Shop"."scatterhoard_outbox_printed-2_29d3f2fc"() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_0a427d24() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_15ebe6ec() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_8f5cc86e() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bd1515b6() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_bdd1303e() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_c26f7b08() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_d3c3002b() FROM PUBLIC;
REVOKE ALL ON FUNCTION scatterhoard_outbox.scatterhoard_outbox_cache_dc48f0ea() FROM PUBLIC;
GRANT SELECT ON SEQUENCE "Shop"."scatterhoard_outbox_printed-2_id_seq" TO PUBLIC;
GRANT SELECT,USAGE ON SEQUENCE "Shop"."scatterhoard_skipped_printed-2" TO PUBLIC;
GRANT SELECT ON TABLE "Shop"."scatterhoard_templates_printed-2" TO PUBLIC;
GRANT SELECT ON SEQUENCE scatterhoard_outbox.scatterhoard_outbox_cache_id_seq TO PUBLIC;
GRANT SELECT,USAGE ON SEQUENCE scatterhoard_outbox.scatterhoard_skipped_cache TO PUBLIC;
GRANT SELECT ON TABLE scatterhoard_outbox.scatterhoard_templates_cache TO PUBLIC;
