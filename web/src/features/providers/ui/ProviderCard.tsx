import { Card, Group, Stack, Title } from '@mantine/core';
import { IconFlask } from '@tabler/icons-react';
import type { Provider } from '~/api/schema';
import { asSentence } from '~/shared/lib/messages';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { ActError } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { KINDS } from '../model';
import { useCheckProvider } from '../queries';

export function ProviderCard({
  project,
  provider: p,
  onAsk,
}: {
  project: string;
  provider: Provider;
  onAsk: (what: 'edit' | 'remove') => void;
}) {
  const check = useCheckProvider(project, p.id);
  const items: MenuItem[] = [
    { label: 'Check', onClick: () => check.mutate() },
    { label: 'Edit…', onClick: () => onAsk('edit') },
    { label: 'Remove…', danger: true, divided: true, onClick: () => onAsk('remove') },
  ];
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label={`Provider ${p.name}`}
      style={{ overflowWrap: 'anywhere' }}
    >
      <Stack gap="sm">
        <Group gap="sm" wrap="nowrap" align="flex-start">
          <Title order={3} size="h2" flex={1}>
            {p.name}
          </Title>
          {p.experimental ? (
            <Badge look={{ word: 'Experimental', tone: 'warn', icon: IconFlask }} />
          ) : null}
          <RowMenu name={`provider ${p.name}`} items={() => items} />
        </Group>
        <Facts
          facts={[
            ['Type', KINDS[p.kind] ?? p.kind],
            ['Machines', `${p.machine_count} of at most ${p.max_machines}`],
            ['Image', p.image ?? 'Newest Debian'],
            ...(p.endpoint ? [['API endpoint', p.endpoint] as const] : []),
          ]}
        />
        <Stack gap="sm" role="status">
          {check.isPending ? <Sentence tone="busy">Checking…</Sentence> : null}
          {check.data?.calls.map((call) => (
            <Sentence key={call.name} tone={call.ok ? 'good' : 'bad'}>
              {asSentence(`${call.name.replace(/^./, (c) => c.toUpperCase())}: ${call.sentence}`)}
            </Sentence>
          ))}
          {check.data?.ok ? (
            <Sentence tone="idle">
              The check only reads. It does not test the permission to create machines.
            </Sentence>
          ) : null}
        </Stack>
        <ActError error={check.error} />
      </Stack>
    </Card>
  );
}
