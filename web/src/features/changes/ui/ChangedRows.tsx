import { useState } from 'react';
import { Anchor, Button, Stack } from '@mantine/core';
import { valueName } from '~/api/enums';
import type { ChangedRow, ChangedValue } from '~/api/schema';
import { Unknown } from '~/shared/ui/Time';
import { capitalized, groupsOf, type Noun, type RowGroup } from '../model';
import classes from './Changes.module.css';

/** So many rows of a table are shown until the user asks for more. */
const FIRST_ROWS = 5;
/** So many characters of a value are shown until the user asks for more. */
const FIRST_CHARS = 60;

type Side = 'before' | 'after' | 'now';

/** Rows or keys with their values: a table for each of their tables and each kind of change. */
export function ChangedRows({ rows, noun }: { rows: readonly ChangedRow[]; noun: Noun }) {
  return (
    <Stack gap="md">
      {groupsOf(rows).map((group) => (
        <RowTable key={`${group.kind} ${group.table}`} group={group} noun={noun} />
      ))}
    </Stack>
  );
}

function RowTable({ group: { table, kind, rows }, noun }: { group: RowGroup; noun: Noun }) {
  const [showsAll, setShowsAll] = useState(false);
  const sides = (['before', 'after', 'now'] as const).filter((side) =>
    rows.some((row) => row.values.some((value) => typeof value[side] === 'string')),
  );
  const title = `${valueName(kind)} ${noun}s of ${table}`;
  return (
    <div>
      <table className={classes.table}>
        <caption>{title}</caption>
        <thead>
          <tr>
            <th style={{ width: sides.length > 0 ? '30%' : undefined }}>{capitalized(noun)}</th>
            {sides.map((side) => (
              <th key={side}>{capitalized(side)}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, showsAll ? undefined : FIRST_ROWS).map((row, n) => (
            // Long keys are cut, so two may look the same.
            // oxlint-disable-next-line react/no-array-index-key
            <tr key={n}>
              <th scope="row">
                {row.key}
                {row.reason ? (
                  <span className={classes.detail}>{capitalized(row.reason)}</span>
                ) : null}
              </th>
              {sides.map((side) => (
                <td key={side}>
                  <Values values={row.values} side={side} />
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > FIRST_ROWS ? (
        <Button
          variant="subtle"
          size="compact-sm"
          mt={4}
          aria-expanded={showsAll}
          onClick={() => setShowsAll(!showsAll)}
        >
          {showsAll ? 'Show fewer' : `Show ${rows.length - FIRST_ROWS} more`}
          <span className="ms-visually-hidden">: {title}</span>
        </Button>
      ) : null}
    </div>
  );
}

/** The columns of a row at one time. */
function Values({ values, side }: { values: readonly ChangedValue[]; side: Side }) {
  const known = values.filter((value) => typeof value[side] === 'string');
  if (known.length === 0) return <Unknown why="Absent, or not read" />;
  return known.map((value) => (
    <div key={value.column}>
      <span className={classes.dim}>{value.column}</span> <Value text={value[side] ?? ''} />
    </div>
  ));
}

function Value({ text }: { text: string }) {
  const [isExpanded, setExpanded] = useState(false);
  const characters = Array.from(text);
  if (characters.length <= FIRST_CHARS) return <code className={classes.value}>{text}</code>;
  return (
    <>
      <code className={classes.value}>
        {isExpanded ? text : `${characters.slice(0, FIRST_CHARS).join('')}…`}
      </code>{' '}
      <Anchor
        component="button"
        type="button"
        inherit
        aria-expanded={isExpanded}
        onClick={() => setExpanded(!isExpanded)}
      >
        {isExpanded ? 'Less' : 'More'}
      </Anchor>
    </>
  );
}
