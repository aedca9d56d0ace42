import { Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { LargeItem } from '~/api/schema';
import { bytes } from '~/shared/lib/bytes';
import { Bytes } from '~/shared/ui/Bytes';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Unknown } from '~/shared/ui/Time';
import { largestQuery } from '../queries';
import classes from './Activity.module.css';

const nameOf = (item: LargeItem) => item.name ?? 'Name hidden';

export function Largest({
  project,
  cluster,
  hasKeys,
}: {
  project: string;
  cluster: string;
  hasKeys: boolean;
}) {
  const query = useQuery(largestQuery(project, cluster));
  const things = hasKeys ? 'keys' : 'tables';
  const columns: Column<LargeItem>[] = [
    {
      id: 'name',
      head: hasKeys ? 'Key' : 'Table',
      text: nameOf,
      cell: (item) => <code className={classes.query}>{nameOf(item)}</code>,
    },
    { id: 'database', head: 'Database', cell: (item) => item.database },
    hasKeys
      ? { id: 'kind', head: 'Type', cell: (item) => item.kind }
      : {
          id: 'rows',
          head: 'Rows (estimate)',
          number: true,
          sort: (item) => item.rows,
          cell: (item) => item.rows?.toLocaleString('en') ?? <Unknown why="Unknown" />,
        },
    {
      id: 'size',
      head: hasKeys ? 'Size' : 'Size with indexes',
      number: true,
      sort: (item) => item.size_bytes,
      cell: (item) => <Bytes value={item.size_bytes} />,
    },
  ];
  return (
    <Loaded query={query} things={`the largest ${things}`}>
      {({ items, note }) => (
        <>
          {note ? (
            <Text c="dimmed">
              <Message text={note} />
            </Text>
          ) : null}
          {items.length === 0 ? (
            <EmptyState>No {things}.</EmptyState>
          ) : (
            <DataTable<LargeItem & { rank: number }>
              caption={`Largest ${things} of ${cluster}`}
              table="largest"
              rows={items.map((item, rank) => ({ ...item, rank }))}
              partial
              columns={columns}
              id={(item) => String(item.rank)}
              name={nameOf}
              card={(item) => (
                <>
                  <code className={classes.query}>{nameOf(item)}</code>
                  <span className={classes.dim}>
                    {bytes(item.size_bytes)} · {item.kind} in database {item.database}
                  </span>
                </>
              )}
            />
          )}
        </>
      )}
    </Loaded>
  );
}
