import { memo, useState, type FormEvent } from 'react';
import {
  Button,
  Checkbox,
  Group,
  NativeSelect,
  Stack,
  Switch,
  Text,
  TextInput,
} from '@mantine/core';
import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useNavigate, useSearch } from '@tanstack/react-router';
import { wordOf } from '~/api/enums';
import type { LogEntry } from '~/api/schema';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { count } from '~/shared/lib/bytes';
import { receiver, roleText } from '~/shared/lib/nodes';
import { periodQuery } from '~/shared/lib/period';
import { useMay } from '~/shared/lib/role';
import { useSettled } from '~/shared/lib/settled';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { PeriodSelect } from '~/shared/ui/PeriodFields';
import { Time } from '~/shared/ui/Time';
import { clean } from '~/search';
import { downloadAddress, logQuery, type LogFilter, type LogSource } from '../queries';
import type { LogsSearch } from '../search';
import classes from './LogsPage.module.css';

/** How many entries are loaded at first, and after each click on "Show older entries". The last number is the server's maximum. */
const LIMITS = [100, 300, 1000, 2000, 5000];

const severities = [
  { value: '', label: 'All' },
  { value: 'warning', label: 'Warnings and errors' },
  { value: 'error', label: 'Errors' },
];

export function LogsPage() {
  return <EngineTab title="Logs" page={Search} />;
}

/** The filters for the log of one node, and the matching entries. The filters are kept in the URL. */
function Search({ project, cluster, has }: TabProps) {
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/logs' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/logs' });
  const change = (part: LogsSearch) =>
    void navigate({
      search: (before) => clean({ ...before, ...part }),
      replace: true,
      resetScroll: false,
    });
  const [text, setText] = useState(search.q ?? '');
  const [follow, setFollow] = useState(false);
  // Part of the key of `Entries`: searching for the same text again mounts it anew, which starts with the first page.
  const [searchCount, setSearchCount] = useState(0);
  const seesQueries = useMay('admin');
  const period = useSettled(periodQuery(search)).settled;
  const node =
    cluster.nodes.find((n) => n.name === search.node) ??
    receiver(cluster.nodes) ??
    cluster.nodes[0];
  if (!node) return <EmptyState>{cluster.name} has no node yet.</EmptyState>;
  if (!seesQueries && !has('log_filters'))
    return (
      <EmptyState>
        These logs can contain secrets that Mainstay cannot hide, so they need the role admin.
      </EmptyState>
    );
  const source = { project, cluster: cluster.name, node: node.name };
  const filter: LogFilter = {
    grep: search.q,
    ...(has('log_filters')
      ? { ...period, severity: search.severity, slow: search.slow && 'true' }
      : {}),
  };
  const submit = (event: FormEvent) => {
    event.preventDefault();
    if (text === (search.q ?? '')) setSearchCount(searchCount + 1);
    else change({ q: text || undefined });
  };
  return (
    <Stack gap="md">
      <Group gap="sm" align="flex-start">
        <NativeSelect
          label="Node"
          maw="100%"
          data={cluster.nodes.map((n) => ({
            value: n.name,
            label: `${n.name} · ${roleText(cluster, n)}`,
          }))}
          value={node.name}
          onChange={(event) => change({ node: event.currentTarget.value })}
        />
        {has('log_filters') ? (
          <>
            <NativeSelect
              label="Severity"
              data={severities}
              value={search.severity ?? ''}
              onChange={(event) =>
                change({
                  severity: (event.currentTarget.value || undefined) as LogsSearch['severity'],
                })
              }
            />
            <PeriodSelect period={search} all="Whole log" onChange={change} />
          </>
        ) : null}
        <form onSubmit={submit} className={classes.search}>
          <TextInput
            label="Text"
            flex={1}
            maxLength={200}
            value={text}
            onChange={(event) => setText(event.currentTarget.value)}
            autoComplete="off"
            autoCapitalize="off"
            spellCheck={false}
          />
          <Button type="submit" variant="default">
            Search
          </Button>
        </form>
      </Group>
      <Group gap="md">
        {has('log_filters') ? (
          <Checkbox
            label="Slow queries only"
            checked={search.slow ?? false}
            onChange={(event) => change({ slow: event.currentTarget.checked || undefined })}
          />
        ) : null}
        <Switch
          label="Follow"
          checked={follow}
          onChange={(event) => setFollow(event.currentTarget.checked)}
        />
        <Button
          size="xs"
          variant="default"
          component="a"
          href={downloadAddress(source, filter)}
          download
        >
          Download
        </Button>
      </Group>
      {seesQueries ? null : (
        <Text c="dimmed">
          Queries and errors can contain data and passwords, so only admins see them.
        </Text>
      )}
      <Entries
        key={JSON.stringify([node.name, filter, searchCount])}
        source={source}
        filter={filter}
        follow={follow}
      />
    </Stack>
  );
}

/** Shows the newest matching entries, newest first, and loads older ones on request. */
function Entries({
  source,
  filter,
  follow,
}: {
  source: LogSource;
  filter: LogFilter;
  follow: boolean;
}) {
  const [limit, setLimit] = useState(LIMITS[0] ?? 1);
  const query = useQuery({
    ...logQuery(source, filter, limit, follow),
    placeholderData: keepPreviousData,
  });
  const nextLimit = LIMITS.find((n) => n > limit);
  return (
    <Loaded query={query} things="the log">
      {({ entries, matches }) => {
        if (entries.length === 0)
          return (
            <EmptyState>
              {Object.values(filter).some(Boolean) ? 'No matching entries.' : 'The log is empty.'}
            </EmptyState>
          );
        const older = matches - entries.length;
        // A reply has a limit in bytes too: then a higher number brings nothing more.
        const canLoad =
          query.isPlaceholderData || (nextLimit !== undefined && entries.length === limit);
        return (
          <Stack gap="sm" align="flex-start">
            <ActError error={query.error} />
            <Text size="sm" c="dimmed">
              {older > 0 ? `${entries.length.toLocaleString('en')} of ` : ''}
              {count(matches, 'entry', 'entries')}, newest first
            </Text>
            <ol className={classes.entries} aria-label={`Log entries of ${source.node}`}>
              {entries.map((entry, n) => <Entry key={older + n} entry={entry} />).toReversed()}
            </ol>
            {older <= 0 ? null : canLoad ? (
              <Button
                variant="default"
                loading={query.isPlaceholderData}
                onClick={() => setLimit(nextLimit ?? limit)}
              >
                Show older entries
              </Button>
            ) : (
              <Text c="dimmed">To see older entries, narrow the search or download the log.</Text>
            )}
          </Stack>
        );
      }}
    </Loaded>
  );
}

const Entry = memo(function Entry({ entry }: { entry: LogEntry }) {
  const label = wordOf({ info: entry.slow ? 'Slow' : '' }, entry.severity);
  return (
    <li className={classes.entry}>
      <div className={classes.when}>
        {entry.at ? <Time at={entry.at} /> : null}
        <strong data-severity={entry.severity}>{label}</strong>
      </div>
      <pre className={classes.text}>{entry.text}</pre>
    </li>
  );
});
