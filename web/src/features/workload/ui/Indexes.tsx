import { Anchor, Card, Group, Stack, Text, Title } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { valueName } from '~/api/enums';
import type { IndexFinding, IndexProblem } from '~/api/schema';
import { bytes, count } from '~/shared/lib/bytes';
import { duration } from '~/shared/lib/time';
import { CopyField } from '~/shared/ui/CopyField';
import { EmptyState } from '~/shared/ui/EmptyState';
import { Loaded } from '~/shared/ui/Loaded';
import { indexAdviceQuery } from '../queries';
import { Warnings } from './parts';
import classes from './Activity.module.css';

const sections: readonly [IndexProblem, string][] = [
  ['scanned', 'Large tables that are scanned'],
  ['invalid', 'Invalid indexes'],
  ['duplicate', 'Duplicate indexes'],
  ['unused', 'Unused indexes'],
];

/** One section for each problem that this build does not know. */
function otherSections(findings: readonly IndexFinding[]) {
  const others = findings
    .map((finding) => finding.problem)
    .filter((problem) => !sections.some(([known]) => known === problem));
  return [...new Set(others)].map((problem) => [problem, valueName(problem)] as const);
}

function reason(finding: IndexFinding) {
  const counted =
    typeof finding.counted_seconds === 'number' ? ` in ${duration(finding.counted_seconds)}` : '';
  switch (finding.problem) {
    case 'scanned':
      return `Scans have read ${count(finding.rows_read ?? 0, 'row')}${counted}.${finding.statement ? '' : ' The plans of its queries may show whether an index helps.'}`;
    case 'invalid':
      return 'Its build has failed, and no query can use it.';
    case 'duplicate':
      return (
        <>
          The index <code>{finding.covered_by}</code> serves its queries.
        </>
      );
    case 'unused':
      return `No node has used it${counted}.`;
    default:
      return `${valueName(finding.problem)}.`;
  }
}

function Finding({ finding, onOpen }: { finding: IndexFinding; onOpen: (query: string) => void }) {
  const { index, table, database, size_bytes: size, queries, statement } = finding;
  return (
    <Card withBorder padding="md" radius="md" component="article" aria-label={index ?? table}>
      <Stack gap="xs" className={classes.wraps}>
        <div>
          <code className={classes.query}>{index ?? table}</code>
          <span className={classes.dim}>
            {[
              index && `table ${table}`,
              `database ${database}`,
              typeof size === 'number' && bytes(size),
            ]
              .filter(Boolean)
              .join(' · ')}
          </span>
        </div>
        <Text>{reason(finding)}</Text>
        {statement ? <CopyField value={statement} what="statement" multiline wraps /> : null}
        {queries.length > 0 ? (
          <Group gap="md">
            {queries.map((id, n) => (
              <Anchor
                key={id}
                component="button"
                type="button"
                size="sm"
                mih={24}
                onClick={() => onOpen(id)}
              >
                Open query {n + 1}
              </Anchor>
            ))}
          </Group>
        ) : null}
      </Stack>
    </Card>
  );
}

/** Shows the index advice: large tables that are scanned, and invalid, duplicate or unused indexes. */
export function Indexes({
  project,
  cluster,
  onOpen,
}: {
  project: string;
  cluster: string;
  onOpen: (query: string) => void;
}) {
  const query = useQuery(indexAdviceQuery(project, cluster));
  return (
    <Loaded query={query} things="the index advice">
      {({ findings, statistics, warnings }) => (
        <Stack gap="md">
          <Text size="sm" c="dimmed">
            Age of the statistics:{' '}
            {statistics
              .map(
                ({ node, counted_seconds: age }) =>
                  `${node} ${typeof age === 'number' ? duration(age) : 'not counted'}`,
              )
              .join(', ')}
            . Mainstay runs none of these statements.
          </Text>
          <Warnings warnings={warnings} />
          {findings.length === 0 ? (
            <EmptyState>
              {warnings.length === 0
                ? 'No unused, duplicate or invalid index, and no large table that is often scanned.'
                : 'No findings in what could be read.'}
            </EmptyState>
          ) : null}
          {[...sections, ...otherSections(findings)].map(([problem, title]) => {
            const found = findings.filter((finding) => finding.problem === problem);
            return found.length === 0 ? null : (
              <Stack key={problem} gap="sm" component="section" aria-label={title}>
                <Title order={2} fz="md">
                  {title}
                </Title>
                {found.map((finding) => (
                  <Finding
                    key={`${finding.database} ${finding.table} ${finding.index}`}
                    finding={finding}
                    onOpen={onOpen}
                  />
                ))}
              </Stack>
            );
          })}
        </Stack>
      )}
    </Loaded>
  );
}
