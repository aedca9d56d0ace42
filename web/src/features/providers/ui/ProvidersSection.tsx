import { useState } from 'react';
import { Group, Stack, Text, Title } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Provider } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { RowsSkeleton } from '~/shared/ui/Skeletons';
import { providersQuery } from '../queries';
import { MachinesTable } from './MachinesTable';
import { ProviderCard } from './ProviderCard';
import { ProviderDialog } from './ProviderDialog';
import { RemoveProviderDialog } from './RemoveProviderDialog';

/** For administrators only. */
export function ProvidersSection({ project }: { project: string }) {
  const query = useQuery({ ...providersQuery(project), refetchInterval: 15_000 });
  const [asked, setAsked] = useState<{ what: 'edit' | 'remove'; provider?: Provider }>();
  const onClose = () => setAsked(undefined);
  return (
    <Stack gap="md" mt="xl" component="section" aria-label="Providers">
      <Group justify="space-between" gap="sm">
        <Title order={2}>Providers</Title>
        <ActButton variant="default" onClick={() => setAsked({ what: 'edit' })}>
          Add provider
        </ActButton>
      </Group>
      <Loaded query={query} things="the providers" skeleton={<RowsSkeleton rows={1} />}>
        {(providers) =>
          providers.length === 0 ? (
            <Text maw="72ch">
              No providers yet. With your account at Hetzner Cloud, DigitalOcean or Amazon EC2,
              Mainstay rents machines for new hosts, clusters and nodes, and sets them up. You pay
              the provider.
            </Text>
          ) : (
            <>
              {providers.map((provider) => (
                <ProviderCard
                  key={provider.id}
                  project={project}
                  provider={provider}
                  onAsk={(what) => setAsked({ what, provider })}
                />
              ))}
              <MachinesTable project={project} />
            </>
          )
        }
      </Loaded>
      {asked?.what === 'edit' ? (
        <ProviderDialog project={project} provider={asked.provider} onClose={onClose} />
      ) : null}
      {asked?.what === 'remove' && asked.provider ? (
        <RemoveProviderDialog
          project={project}
          provider={currentOf(asked.provider, query.data)}
          onClose={onClose}
        />
      ) : null}
    </Stack>
  );
}
