import { useState } from 'react';
import { Button, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate, useParams, useSearch } from '@tanstack/react-router';
import type { Cluster, Curves } from '~/api/schema';
import { clusterQuery } from '~/features/clusters';
import { useHosts } from '~/features/hosts';
import { useSettled } from '~/shared/lib/settled';
import { duration } from '~/shared/lib/time';
import { useTitle } from '~/shared/lib/title';
import { Chart } from '~/shared/ui/Chart';
import { LineMark } from '~/shared/ui/LineMark';
import { Loaded } from '~/shared/ui/Loaded';
import { lastHour, PeriodFields } from '~/shared/ui/PeriodFields';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { clean, type MetricsSearch } from '~/search';
import { withCpus } from '../capacity';
import { marksOf, metricsOf } from '../charts';
import { limitLine } from '../limits';
import { sentence, seriesOf, silentSince, toFull } from '../model';
import { curvesQuery, type Range } from '../queries';
import { Numbers } from './Numbers';
import classes from './MetricsPage.module.css';

const ranges: readonly { range: Range; label: string }[] = [
  { range: '15m', label: '15 min' },
  { range: '1h', label: '1 h' },
  { range: '24h', label: '24 h' },
  { range: '7d', label: '7 days' },
  { range: '30d', label: '30 days' },
];

/** Says how much time each point of the charts stands for. */
function resolutionText({ step_seconds: step }: Curves, isLive: boolean): string {
  if (step >= 60) return `Average of ${duration(step)}, shaded up to the maximum`;
  return isLive ? 'Live, every 5 s' : `One value every ${duration(step)}`;
}

/**
 * The page with the charts of a cluster's metrics, for a preset or a custom period. The period and the hidden nodes are kept in the URL.
 */
export function MetricsPage() {
  const { project, cluster: name } = useParams({
    from: '/shell/p/$project/clusters/$cluster/metrics',
  });
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/metrics' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/metrics' });
  useTitle(name, 'Metrics');
  const { data: cluster } = useQuery(clusterQuery(project, name));
  const nodes = cluster?.nodes ?? [];
  const hosts = useHosts(project);
  const range = search.range ?? '1h';
  const custom = search.since !== undefined;
  const customPeriod = useSettled(
    search.since ? { since: search.since, until: search.until } : undefined,
  ).settled;
  const query = useQuery(
    curvesQuery(project, name, customPeriod && custom ? customPeriod : { range }),
  );
  const change = (part: Partial<MetricsSearch>) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace: true });
  const button = (label: string, pressed: boolean, part: () => Partial<MetricsSearch>) => (
    <Button
      key={label}
      variant="default"
      size="xs"
      px={{ base: 8, sm: 14 }}
      aria-pressed={pressed}
      bg={pressed ? 'var(--ms-selected)' : undefined}
      onClick={() => pressed || change(part())}
    >
      {label}
    </Button>
  );
  return (
    <Stack gap="md">
      <Group gap="sm">
        <Button.Group aria-label="Time range">
          {ranges.map((r) =>
            button(r.label, !custom && range === r.range, () => ({
              range: r.range === '1h' ? undefined : r.range,
              since: undefined,
              until: undefined,
            })),
          )}
        </Button.Group>
        {button('Custom', custom, lastHour)}
      </Group>
      {custom ? (
        <Group gap="sm" align="flex-start">
          <PeriodFields period={search} onChange={change} />
        </Group>
      ) : null}
      <Loaded query={query} things="the metrics">
        {(curves) => (
          <Charts
            key={cluster?.id}
            curves={withCpus(curves, nodes, hosts)}
            clusterNodes={nodes}
            sync={cluster?.id ?? name}
            custom={custom}
            isLive={!custom && !query.isError}
            hiddenNodes={search.without ?? []}
            change={change}
          />
        )}
      </Loaded>
    </Stack>
  );
}

interface Props {
  curves: Curves;
  /** The nodes with their limits. */
  clusterNodes: Cluster['nodes'];
  /** Charts with the same value share their cursor. */
  sync: string;
  /** Whether the period is a custom one. */
  custom: boolean;
  isLive: boolean;
  /** The names of the nodes that the user has hidden. */
  hiddenNodes: readonly string[];
  change: (part: Partial<MetricsSearch>) => void;
}

/** A chart for each metric with a line for each node, the buttons that hide nodes, and the list of marked events. */
function Charts({ curves, clusterNodes, sync, custom, isLive, hiddenNodes, change }: Props) {
  const [table, setTable] = useState(false);
  // The index selects a node's colour, which must not change when other nodes are hidden.
  const nodes = curves.nodes.map((node, index) => ({ node, index }));
  const drawn = nodes.filter(({ node }) => !hiddenNodes.includes(node.name));
  const silent = curves.nodes.flatMap((node) => {
    const found = silentSince(curves, node);
    return found ? [{ node, since: found.since }] : [];
  });
  const hasNoData =
    silent.length === curves.nodes.length && silent.every((s) => s.since === undefined);
  const marks = marksOf(curves);
  const toggle = (name: string) => {
    const next = hiddenNodes.includes(name)
      ? hiddenNodes.filter((n) => n !== name)
      : [...hiddenNodes, name];
    // Hiding the last visible node shows all nodes again.
    change({ without: next.length > 0 && next.length < curves.nodes.length ? next : undefined });
  };
  return (
    <Stack gap="md">
      <Group justify="space-between" gap="sm">
        <Group gap={4} role="group" aria-label="Nodes">
          {nodes.map(({ node, index }) => (
            <Button
              key={node.id}
              variant="default"
              size="xs"
              aria-pressed={!hiddenNodes.includes(node.name)}
              leftSection={<LineMark index={index} />}
              onClick={() => toggle(node.name)}
              data-left={hiddenNodes.includes(node.name) || undefined}
              className={classes.node}
            >
              {node.name}
            </Button>
          ))}
        </Group>
        <Group gap="md">
          <Text size="sm" c="dimmed">
            {resolutionText(curves, isLive)}
          </Text>
          <Button variant="default" size="xs" aria-pressed={table} onClick={() => setTable(!table)}>
            Table
          </Button>
        </Group>
      </Group>
      {hasNoData ? (
        <Text c="dimmed">
          {custom
            ? 'No metrics in this period.'
            : 'No metrics yet. The first measurements appear within 15 seconds.'}
        </Text>
      ) : (
        silent.map(({ node, since }) => (
          <Sentence key={node.id} tone="unknown">
            No data from {node.name}
            {since === undefined ? '' : ' since '}
            {since === undefined ? null : <Time at={since * 1000} as="seconds" />}.
          </Sentence>
        ))
      )}
      {table ? <Numbers curves={curves} nodes={drawn.map((d) => d.node)} /> : null}
      <div className={classes.grid}>
        {metricsOf(curves).map((m) => {
          const shown = drawn.filter(({ node }) => !m.replicas || node.role !== 'primary');
          if (shown.length === 0) return null;
          const shownNodes = shown.map((s) => s.node);
          const full = m.name === 'disk_percent' ? toFull(shownNodes) : undefined;
          return (
            <Chart
              key={m.name}
              title={full ? `${m.title} · ${full}` : m.title}
              lines={shown.map(({ node, index }) => ({ label: node.name, index }))}
              data={seriesOf(curves, m.name, shownNodes)}
              format={m.format}
              max={m.max}
              limit={limitLine(
                clusterNodes.filter((node) => !hiddenNodes.includes(node.name)),
                m.name,
              )}
              least={m.least}
              marks={marks}
              sync={sync}
              sentence={sentence(m, curves, shownNodes)}
            />
          );
        })}
      </div>
      {marks.length > 0 ? (
        <details>
          <summary>Marked events ({marks.length})</summary>
          <Text size="xs" c="dimmed">
            In the charts, a backup is a small triangle above the lines. Other events are dashed
            lines.
          </Text>
          <ul className={classes.marks}>
            {marks.toReversed().map((mark, n) => (
              <li key={n}>
                <Time at={mark.at * 1000} />: {mark.label}
              </li>
            ))}
          </ul>
        </details>
      ) : null}
    </Stack>
  );
}
