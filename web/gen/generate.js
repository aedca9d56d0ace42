// Writes the API's types. Every enum gets one more value, which stands for those that later versions add.
// The compiler then refuses a table or a switch that has no answer for them; see `src/api/enums.ts`.
import { readFileSync, writeFileSync } from 'node:fs';
import openapiTS, { astToString, COMMENT_HEADER } from 'openapi-typescript';

const LATER_VALUE = '(later value)';

// An enum with one value is the tag of a variant.
const opened = (key, value) =>
  key === 'enum' && Array.isArray(value) && value.length > 1 ? [...value, LATER_VALUE] : value;

const source = process.argv[2] ?? new URL('../../openapi.json', import.meta.url);
const description = JSON.parse(readFileSync(source, 'utf8'), opened);
const types = await openapiTS(description, {
  rootTypes: true,
  rootTypesNoSchemaPrefix: true,
  alphabetize: true,
});
writeFileSync(
  new URL('../src/api/schema.ts', import.meta.url),
  COMMENT_HEADER + astToString(types),
);
