import { Table } from '@mantine/core';
import type { Curves, NodeCurves } from '~/api/schema';
import { Unknown } from '~/shared/ui/Time';
import { metricsOf } from '../charts';
import { summary } from '../model';

/** Shows the metrics of the charts as a table, with each node's current value and its highest value in the chosen period. */
export function Numbers({ curves, nodes }: { curves: Curves; nodes: readonly NodeCurves[] }) {
  return (
    <Table.ScrollContainer minWidth={160 * (nodes.length + 1)}>
      <Table aria-label="Metrics for each node">
        <Table.Thead>
          <Table.Tr>
            <Table.Th>Metric</Table.Th>
            {nodes.map((node) => (
              <Table.Th key={node.id}>{node.name}</Table.Th>
            ))}
          </Table.Tr>
        </Table.Thead>
        <Table.Tbody>
          {metricsOf(curves).map((m) => (
            <Table.Tr key={m.name}>
              <Table.Th scope="row">{m.title}</Table.Th>
              {nodes.map((node) => {
                const { now, highest } = summary(curves, node, m.name);
                return (
                  <Table.Td key={node.id}>
                    {now === null ? <Unknown why="No current value" /> : m.format(now)}
                    {highest === null ? null : (
                      <span style={{ color: 'var(--ms-dim)' }}>, highest {m.format(highest)}</span>
                    )}
                  </Table.Td>
                );
              })}
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
    </Table.ScrollContainer>
  );
}
