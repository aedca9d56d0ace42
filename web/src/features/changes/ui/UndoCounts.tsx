import { Fragment } from 'react';
import { Button, Group, Stack } from '@mantine/core';
import { IconDownload } from '@tabler/icons-react';
import { useMutation, useQuery } from '@tanstack/react-query';
import type { DataChange } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { download } from '~/shared/lib/download';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { countLines, keptOf, nounOf, type UndoResult } from '../model';
import { keptQuery, readKeptCsv } from '../queries';
import { ChangedRows } from './ChangedRows';
import classes from './Changes.module.css';

interface Props {
  project: string;
  change: DataChange;
  /** The ID of the count or undo that has the result. */
  operation: string;
  result: UndoResult;
}

/** What an undo will do or has done to each table, and the rows that it keeps. */
export function UndoCounts(props: Props) {
  const { change, result } = props;
  return (
    <>
      <dl className={classes.counts}>
        {result.tables.map((table) => (
          <Fragment key={table.name}>
            <dt>{table.name}</dt>
            {countLines(table, nounOf(change), result.undone).map((line) => (
              <dd key={line}>{line}</dd>
            ))}
          </Fragment>
        ))}
      </dl>
      {result.notes.map((note) => (
        <Sentence key={note} tone="warn">
          <Message text={note} />
        </Sentence>
      ))}
      {keptOf(result) > 0 ? <Kept {...props} /> : null}
    </>
  );
}

function Kept({ project, change, operation, result }: Props) {
  const noun = nounOf(change);
  const query = useQuery(keptQuery(project, change.id, operation));
  const saving = useMutation({
    mutationFn: async () =>
      download(await readKeptCsv(project, change.id), `${change.id}-kept.csv`),
  });
  return (
    <section aria-label={`Kept ${noun}s`}>
      <Group justify="space-between" gap="sm" mb="xs">
        <h3 className={classes.head} style={{ margin: 0 }}>
          {count(keptOf(result), `kept ${noun}`)}
        </h3>
        <Button
          variant="default"
          size="compact-sm"
          leftSection={<IconDownload size={16} stroke={1.75} />}
          loading={saving.isPending}
          onClick={() => saving.mutate()}
        >
          Download all as CSV
        </Button>
      </Group>
      <Stack gap="sm">
        <ActError error={saving.error} />
        <Loaded query={query} things={`the kept ${noun}s`}>
          {({ items, next }) => (
            <>
              <ChangedRows rows={items} noun={noun} />
              {next ? (
                <p className={classes.note}>
                  Only the first {items.length} are listed here. The download has all.
                </p>
              ) : null}
            </>
          )}
        </Loaded>
      </Stack>
    </section>
  );
}
