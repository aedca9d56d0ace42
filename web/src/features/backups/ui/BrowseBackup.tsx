import { useState, type FormEvent } from 'react';
import { Button, Group, NativeSelect, Stack, Text, Textarea } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { BackupItem } from '~/api/schema';
import { useEngine, useHasKeys } from '~/features/clusters';
import { operationQuery, useChoose } from '~/features/operations';
import { useDraft } from '~/shared/lib/draft';
import { count } from '~/shared/lib/bytes';
import { failureOf } from '~/shared/lib/failure';
import { plainText } from '~/shared/lib/messages';
import { aboutRows, ItemList, RowsTable } from '~/shared/ui/Browse';
import { Drawer } from '~/shared/ui/Drawer';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { pageOf } from '../model';
import {
  contentsQuery,
  exportAddress,
  useOpenBackup,
  useQueryBackup,
  type Browsed,
} from '../queries';
import { CopyResult } from './CopyResult';
import { CopyTable } from './CopyTable';
import { MissingRows } from './MissingRows';

interface Props {
  project: string;
  backup: Browsed;
  onClose: () => void;
}

/** A drawer that starts a backup as a temporary instance, so that its tables or keys can be read. Closing it cancels that operation. */
export function BrowseBackup({ project, backup, onClose }: Props) {
  const open = useOpenBackup(project, backup.when);
  const choose = useChoose(project);
  const [key] = useState(newIdempotencyKey);
  // After a reload, the panel shows the instance that still runs.
  const [id, setId] = useDraft<string | undefined>(
    `opened-${JSON.stringify(backup.when)}`,
    undefined,
  );
  const close = () => {
    if (id) choose.mutate({ id, choice: 'cancel' });
    onClose();
  };
  return (
    <Drawer opened onClose={close} title={`Browse a backup of ${backup.cluster}`} wide>
      {'until' in backup.when ? (
        <Text c="dimmed" mb="sm">
          The data is that of <Time at={backup.when.until} as="seconds" />.
        </Text>
      ) : null}
      {id ? (
        <Opened project={project} backup={backup} id={id} />
      ) : (
        <Stack gap="md">
          <Text>
            The backup is started as a temporary instance, without network access. The instance
            stops when you close this panel, or after 30 minutes. Opening a backup is recorded in
            the audit log.
          </Text>
          <ActError error={open.error} />
          <Group>
            <Button
              loading={open.isPending}
              onClick={() => open.mutate(key, { onSuccess: (operation) => setId(operation.id) })}
            >
              Open backup
            </Button>
          </Group>
        </Stack>
      )}
    </Drawer>
  );
}

/** Shows the progress of the operation `id` until the instance runs, and then the backup's tables or keys and a form for queries. */
function Opened({ project, backup, id }: Omit<Props, 'onClose'> & { id: string }) {
  const { data: operation } = useQuery(operationQuery(project, id));
  const [database, setDatabase] = useState<string>();
  const isOpen = operation?.status === 'running' && operation.step === 'open';
  const contents = useQuery(contentsQuery(project, id, database, isOpen));
  const [itemToCopy, setItemToCopy] = useState<BackupItem>();
  const [copyOperation, setCopyOperation] = useState<string>();
  const canAddRows =
    useEngine(project, { engine: backup.engine })?.capabilities.includes('missing_rows') ?? false;
  const hasKeys = useHasKeys(project, backup);
  const [isAddingRows, setAddingRows] = useState(false);
  const onCopyBegun = (copy: string) => {
    setCopyOperation(copy);
    setItemToCopy(undefined);
  };
  const ask = useQueryBackup(project, id, database);
  const [query, setQuery] = useDraft(`browse-${backup.cluster}-query`, '');
  const run = (text: string) => {
    setQuery(text);
    ask.mutate(text);
  };
  if (operation && !isOpen) {
    const ended = operation.status !== 'running' && operation.status !== 'queued';
    const failure = failureOf(operation);
    return (
      <Sentence tone={failure ? 'bad' : 'idle'}>
        {failure ? (
          <Message {...failure} />
        ) : ended ? (
          'The temporary instance of this backup has stopped.'
        ) : (
          `Restoring the backup: ${plainText(operation.sentence, operation.actions)}`
        )}
      </Sentence>
    );
  }
  return (
    <Loaded query={contents} things={`the ${hasKeys ? 'keys' : 'tables'} of this backup`}>
      {({ databases, items }) => (
        <Stack gap="lg">
          {copyOperation ? (
            <CopyResult project={project} id={copyOperation} hasKeys={hasKeys} />
          ) : null}
          {databases.length > 1 ? (
            <NativeSelect
              label="Database"
              data={['', ...databases]}
              value={database ?? ''}
              onChange={(event) => setDatabase(event.currentTarget.value || undefined)}
            />
          ) : null}
          {canAddRows && items.length > 0 ? (
            <Group>
              <ActButton needs="admin" variant="default" onClick={() => setAddingRows(true)}>
                Restore deleted rows…
              </ActButton>
            </Group>
          ) : null}
          {hasKeys ? (
            <Keys item={items[0]} onList={run} onCopy={setItemToCopy} />
          ) : (
            <ItemList
              label="Tables"
              items={items}
              empty="No tables."
              detail={(item) => aboutRows(item.rows)}
              opens="First rows"
              onOpen={(item) => run(item.query)}
              actions={(item) => (
                <>
                  {item.exportable ? (
                    <Button
                      size="xs"
                      variant="default"
                      component="a"
                      href={exportAddress(project, id, item.name, database)}
                      aria-label={`Download ${item.name} as CSV`}
                    >
                      CSV
                    </Button>
                  ) : null}
                  <ActButton
                    size="xs"
                    needs="admin"
                    onClick={() => setItemToCopy(item)}
                    aria-label={`Copy ${item.name} to a cluster`}
                  >
                    Copy to…
                  </ActButton>
                </>
              )}
            />
          )}
          <QueryForm query={query} setQuery={setQuery} run={run} busy={ask.isPending} />
          <ActError error={ask.error} />
          {ask.data ? (
            <Answer query={ask.variables} text={ask.data.text} hasKeys={hasKeys} />
          ) : null}
          {isAddingRows ? (
            <MissingRows
              project={project}
              backup={backup}
              opened={id}
              names={items.map((item) => item.name)}
              database={database}
              onClose={() => setAddingRows(false)}
            />
          ) : null}
          {itemToCopy ? (
            <CopyTable
              project={project}
              backup={backup}
              item={itemToCopy}
              database={database}
              onBegun={onCopyBegun}
              onClose={() => setItemToCopy(undefined)}
            />
          ) : null}
        </Stack>
      )}
    </Loaded>
  );
}

/** The keys of a backup. The server lists them as one item, for database 0, and as none if that is empty. */
function Keys({
  item,
  onList,
  onCopy,
}: {
  item?: BackupItem;
  onList: (query: string) => void;
  onCopy: (item: BackupItem) => void;
}) {
  if (!item) return <Text c="dimmed">The backup has no keys in database 0.</Text>;
  return (
    <Group gap="sm">
      <Text mr="auto">
        The backup has {typeof item.rows === 'number' ? count(item.rows, 'key') : 'keys'} in
        database 0.
      </Text>
      <Button variant="default" onClick={() => onList(item.query)}>
        List keys
      </Button>
      <ActButton needs="admin" onClick={() => onCopy(item)}>
        Copy keys…
      </ActButton>
    </Group>
  );
}

function Answer({ query, text, hasKeys }: { query: string; text: string; hasKeys: boolean }) {
  const { rows, cursor } = pageOf(query, text);
  return (
    <>
      <RowsTable rows={rows} empty={hasKeys ? 'No results.' : undefined} />
      {cursor ? (
        <Sentence tone="idle">
          There may be more. To continue, run the command with the cursor <code>{cursor}</code>.
        </Sentence>
      ) : null}
    </>
  );
}

function QueryForm({
  query,
  setQuery,
  run,
  busy,
}: {
  query: string;
  setQuery: (text: string) => void;
  run: (text: string) => void;
  busy: boolean;
}) {
  const submit = (event: FormEvent) => {
    event.preventDefault();
    if (query.trim()) run(query);
  };
  return (
    <form onSubmit={submit}>
      <Textarea
        label="Query"
        description="One read-only query"
        value={query}
        onChange={(event) => setQuery(event.currentTarget.value)}
        autosize
        minRows={2}
        spellCheck={false}
      />
      <Button type="submit" mt="sm" variant="default" loading={busy}>
        Run
      </Button>
    </form>
  );
}
