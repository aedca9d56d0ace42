import { Group, Text } from '@mantine/core';
import type { Cluster, Shard } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { ActButton, RoleGate } from '~/shared/ui/RoleGate';
import { Unknown } from '~/shared/ui/Time';
import { useDialog } from './dialogContext';
import { Section } from './Section';

const unknown = <Unknown why="Unknown: the primary does not answer" />;

const title = (s: Shard) => `Shard ${s.number}`;

function slots(s: Shard) {
  if (typeof s.slot_count !== 'number') return unknown;
  return (
    <>
      {s.slot_count.toLocaleString('en')}
      {s.slots ? (
        <Text span inherit c="dimmed">{` (${s.slots.replaceAll(',', ', ')})`}</Text>
      ) : null}
    </>
  );
}

function memory({ memory_bytes: used, memory_limit_bytes: limit }: Shard) {
  if (typeof used !== 'number') return unknown;
  return (
    <span style={{ whiteSpace: 'nowrap' }}>
      {limit ? `${engineBytes(used)} of ${engineBytes(limit)}` : engineBytes(used)}
    </span>
  );
}

const facts: Column<Shard>[] = [
  { id: 'primary', head: 'Primary', name: true, cell: (s) => s.primary },
  {
    id: 'replicas',
    head: 'Replicas',
    cell: (s) => s.nodes.filter((n) => n !== s.primary).join(', ') || 'None',
  },
  { id: 'slots', head: 'Slots', cell: slots },
  {
    id: 'keys',
    head: 'Keys',
    number: true,
    sort: (s) => s.keys,
    cell: (s) => s.keys?.toLocaleString('en') ?? unknown,
  },
  { id: 'memory', head: 'Memory', number: true, cell: memory },
];

const columns: Column<Shard>[] = [{ id: 'number', head: 'Shard', cell: (s) => s.number }, ...facts];

/** Lists the shards of a cluster with their nodes, hash slots, keys and memory. */
export function ShardsCard({ cluster: c }: { cluster: Cluster }) {
  const open = useDialog();
  return (
    <Section title="Shards" order={3} wide>
      <DataTable
        caption={`Shards of ${c.name}`}
        table="shards"
        rows={c.shards ?? []}
        columns={columns}
        id={(s) => String(s.number)}
        name={title}
        card={(s) => (
          <>
            <strong>{title(s)}</strong>
            {facts.map(({ id, head, cell }) => (
              <Group key={id} gap="xs" wrap="nowrap" align="baseline">
                <Text size="sm" c="dimmed" w={64} flex="none">
                  {head}
                </Text>
                <Text size="sm">{cell(s)}</Text>
              </Group>
            ))}
          </>
        )}
      />
      <RoleGate needs="admin">
        <Group mt="sm">
          <ActButton
            needs="admin"
            variant="default"
            blocked={!['running', 'degraded'].includes(c.status) && `${c.name} is not running.`}
            onClick={() => open({ what: 'shards' })}
          >
            Change shards…
          </ActButton>
        </Group>
      </RoleGate>
    </Section>
  );
}
