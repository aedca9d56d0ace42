-- The limits of a token that only works on masked copies, as JSON. Versions that would ignore them refuse this schema.

ALTER TABLE tokens ADD COLUMN copies TEXT;
