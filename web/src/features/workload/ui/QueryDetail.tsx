import { Anchor, Group, Stack, Text, Title } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { NodeTrend } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { periodQuery } from '~/shared/lib/period';
import { useSettled } from '~/shared/lib/settled';
import { Chart } from '~/shared/ui/Chart';
import { Loaded } from '~/shared/ui/Loaded';
import { PeriodSelect } from '~/shared/ui/PeriodFields';
import { databaseAndUser, queryTime } from '../model';
import { trendQuery } from '../queries';
import type { ActivitySearch } from '../search';
import { callsPerMinute, firstAndLast, meanTime, seriesOf } from '../trend';
import { QueryText, Warnings } from './parts';
import { PlanSection } from './PlanSection';
import classes from './Activity.module.css';

interface Props {
  project: string;
  cluster: string;
  id: string;
  hasPlans: boolean;
  search: ActivitySearch;
  onChange: (part: ActivitySearch) => void;
}

/** Shows one recorded query: its text, the trend of its calls and mean time, and its execution plan. */
export function QueryDetail({ project, cluster, id, hasPlans, search, onChange }: Props) {
  const period = { ...search, range: search.range ?? '1h' };
  const trend = useQuery(trendQuery(project, cluster, id, useSettled(periodQuery(period)).settled));
  const query = trend.data?.query;
  return (
    <Stack gap="md">
      <div>
        <Anchor
          component="button"
          type="button"
          mih={24}
          onClick={() => onChange({ query: undefined })}
        >
          Back to the list
        </Anchor>
      </div>
      {query ? (
        <div>
          <QueryText text={query.query} />
          <span className={classes.dim}>{databaseAndUser(query)}</span>
        </div>
      ) : null}
      <Stack gap="sm" component="section" aria-label="Trend">
        <Title order={2} fz="md">
          Trend
        </Title>
        <Group gap="sm" align="flex-start">
          <PeriodSelect period={period} onChange={onChange} />
        </Group>
        <Loaded query={trend} things="the trend">
          {({ query: sum, nodes, warnings }) => (
            <>
              <Warnings warnings={warnings} />
              {sum.calls === 0 ? (
                <Text c="dimmed">No calls were recorded in this period.</Text>
              ) : (
                <Charts nodes={nodes} calls={sum.calls} sync={id} />
              )}
            </>
          )}
        </Loaded>
      </Stack>
      {hasPlans ? <PlanSection project={project} cluster={cluster} id={id} /> : null}
    </Stack>
  );
}

const rate = (value: number) => Number(value.toPrecision(3)).toLocaleString('en');

/** The charts of the mean time and the call rate, with a line for each node. `sync` is the key by which they share their cursor. */
function Charts({
  nodes,
  calls,
  sync,
}: {
  nodes: readonly NodeTrend[];
  calls: number;
  sync: string;
}) {
  const lines = nodes.map(({ node }, index) => ({ label: node, index }));
  const changes = nodes.flatMap((trend) => {
    const means = firstAndLast(trend);
    if (!means) return [];
    const [first, last] = means;
    return `Mean time on ${trend.node}: first ${queryTime(first)}, last ${queryTime(last)}.`;
  });
  const total = `${count(calls, 'call')} in this period.`;
  return (
    <>
      <Text>{[total, ...changes].join(' ')}</Text>
      <div className={classes.charts}>
        <Chart
          title="Mean time"
          lines={lines}
          data={seriesOf(nodes, meanTime)}
          format={queryTime}
          least={0.0001}
          sync={sync}
          sentence={changes.join(' ') || 'The mean time is unknown.'}
        />
        <Chart
          title="Calls per minute"
          lines={lines}
          data={seriesOf(nodes, callsPerMinute)}
          format={rate}
          sync={sync}
          sentence={total}
        />
      </div>
    </>
  );
}
