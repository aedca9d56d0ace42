-- The body of an event trigger that carries out a REVOKE which PostgreSQL would ignore: one from a
-- user that reads through {reads}, or one of a column whose whole table is granted.
-- It takes the grant from that role, and gives back what the REVOKE did not name.
--
-- Only the statement's text shows such a REVOKE. So this runs with the rights and the search_path
-- of the statement's user, and never as a superuser.
BEGIN
    IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) current_user) THEN RETURN; END IF;
    DECLARE
        name_pattern constant text := '(?:"[^"]*"|[^\s",.()])+';
        comments_and_strings constant text :=
            '("[^"]*")|--[^\n]*|/\*(?:[^*]|\*+[^*/])*\*+/|''[^'']*''|\$\w*\$(?:[^$]|\$\d)*\$\w*\$';
        other_kinds constant text :=
            '^\s*(all\s+(functions|procedures|routines|sequences)|function|procedure|routine|sequence|database|type|domain|language|tablespace|foreign|large|parameter)\s+\S';
        reads constant oid := to_regrole('{reads}');
        callers text;
        script text := current_query();
        earlier int := 0;
        part text[];
        privilege text[];
        objects text[];
        columns name[];
        named oid[];
        others text;
        target record;
        holder oid;
        listed text;
    BEGIN
        GET DIAGNOSTICS callers = PG_CONTEXT;
        IF callers ~ '{name}.*{name}'
            OR NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE object_type IN ('TABLE', 'SCHEMA'))
        THEN RETURN; END IF;

        IF callers ~ '\n' THEN
            script := split_part(substring(callers FROM '^[^\n]*\nSQL statement "(.*)'), E'"\nPL/pgSQL function', 1);
        ELSE
            -- A client can send several statements at once, which then share their timestamp.
            earlier := coalesce(substring(current_setting('mainstay.revokes', true) FROM '^' || extract(epoch FROM statement_timestamp()) || ' (\d+)$')::int, 0);
            PERFORM set_config('mainstay.revokes', extract(epoch FROM statement_timestamp()) || ' ' || earlier + 1, false);
        END IF;
        SELECT parsed INTO part
          FROM regexp_matches(regexp_replace(script, comments_and_strings, '\1', 'g'), '(?:"[^"]*"|[^;"])+', 'g') WITH ORDINALITY AS statement (sql, n),
               regexp_match(sql[1], '^\s*revoke\M(.*)\mon\M(.*)\mfrom\M(.*)$', 'i') parsed
         WHERE parsed[2] !~* other_kinds ORDER BY n OFFSET earlier LIMIT 1;

        privilege := regexp_match(part[1], '(?:^|,)\s*(?:select|usage|all(?:\s+privileges)?)\s*(?:\(([^)]*)\))?\s*(?:,|$)', 'i');
        named := ARRAY(
            SELECT r.oid FROM regexp_matches(regexp_replace(part[3], '\sgranted\s+by\s.*', '', 'i'), name_pattern, 'g') word, pg_roles r
             WHERE r.rolname = (parse_ident(word[1]))[1]::name AND NOT r.rolsuper AND pg_has_role(r.oid, reads, 'USAGE'));
        IF privilege IS NULL OR named = '{}' THEN RETURN; END IF;
        SELECT array_agg((parse_ident(word[1]))[1]) INTO columns FROM regexp_matches(privilege[1], name_pattern, 'g') word;
        objects := ARRAY(
            SELECT word[1] FROM regexp_matches(
                regexp_replace(part[2], '^\s*(table|(all\s+tables\s+in\s+)?schema)\s+(?=\S)', '', 'i'),
                format('%1$s(?:\s*\.\s*%1$s)*', name_pattern), 'g') word);
        SELECT string_agg(DISTINCT member::regrole::text, ', ') INTO others FROM pg_auth_members
         WHERE roleid = reads AND pg_has_role(member, reads, 'USAGE')
           AND NOT EXISTS (SELECT FROM unnest(named) n WHERE pg_has_role(n, member, 'USAGE') OR pg_has_role(member, n, 'USAGE'));

        IF part[2] ~* '^\s*schema\s+\S' THEN
            FOR target IN
                SELECT n.oid::regnamespace AS name FROM unnest(objects) object JOIN pg_namespace n ON n.oid = to_regnamespace(object)
                 WHERE {is_schema_granted} AND pg_has_role(n.nspowner, 'USAGE')
                   AND EXISTS (SELECT FROM unnest(named) r WHERE NOT pg_has_role(r, n.nspowner, 'USAGE'))
            LOOP
                IF others IS NOT NULL THEN EXECUTE format('GRANT USAGE ON SCHEMA %s TO %s', target.name, others); END IF;
                EXECUTE format('REVOKE USAGE ON SCHEMA %s FROM {reads}', target.name);
                RAISE NOTICE 'this REVOKE on % also holds for users that are created later', target.name;
            END LOOP;
            RETURN;
        END IF;

        -- Partitions have the same rows. They come first, as their parent's REVOKE takes their grants.
        FOR target IN
            WITH RECURSIVE tree (id, depth) AS (
                SELECT to_regclass(object)::oid, 0 FROM unnest(objects) object WHERE part[2] !~* '^\s*all\s'
                UNION ALL
                SELECT c.oid, 0 FROM unnest(objects) object JOIN pg_class c ON c.relnamespace = to_regnamespace(object)
                 WHERE part[2] ~* '^\s*all\s' AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
                UNION ALL
                SELECT inhrelid, depth + 1 FROM pg_inherits JOIN tree ON inhparent = id)
            SELECT c.oid::regclass AS name, c.relowner AS owner, max(depth) AS depth FROM tree JOIN pg_class c ON c.oid = id
             WHERE pg_has_role(c.relowner, 'USAGE') AND EXISTS (SELECT FROM unnest(named) r WHERE NOT pg_has_role(r, c.relowner, 'USAGE'))
             GROUP BY c.oid, c.relowner ORDER BY 3 DESC
        LOOP
            FOREACH holder IN ARRAY reads || array_remove(named, target.owner) LOOP
                IF (SELECT relacl @> makeaclitem(holder, relowner, 'SELECT', false) FROM pg_class WHERE oid = target.name) THEN
                    IF holder = reads AND others IS NOT NULL THEN EXECUTE format('GRANT SELECT ON %s TO %s', target.name, others); END IF;
                    EXECUTE format('REVOKE SELECT ON %s FROM %s', target.name, holder::regrole);
                    SELECT string_agg(quote_ident(attname), ', ') INTO listed FROM pg_attribute
                     WHERE attrelid = target.name AND attnum > 0 AND NOT attisdropped AND attname <> ALL (columns);
                    IF listed IS NOT NULL THEN EXECUTE format('GRANT SELECT (%s) ON %s TO %s', listed, target.name, holder::regrole); END IF;
                ELSE
                    SELECT string_agg(quote_ident(attname), ', ') INTO listed FROM pg_attribute
                     WHERE attrelid = target.name AND NOT attisdropped AND attacl @> makeaclitem(holder, target.owner, 'SELECT', false)
                       AND coalesce(attname = ANY (columns), true);
                    CONTINUE WHEN listed IS NULL;
                    IF holder = reads AND others IS NOT NULL THEN EXECUTE format('GRANT SELECT (%s) ON %s TO %s', listed, target.name, others); END IF;
                    EXECUTE format('REVOKE SELECT (%s) ON %s FROM %s', listed, target.name, holder::regrole);
                END IF;
                IF holder = reads AND reads <> ALL (named) AND target.depth = 0 THEN
                    RAISE NOTICE 'this REVOKE on % also holds for users that are created later', target.name;
                END IF;
            END LOOP;
        END LOOP;
    END;
END
