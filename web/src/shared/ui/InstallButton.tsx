import { Button, Group, Text } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { useState } from 'react';
import { api, ask, askResult } from '~/api/client';
import type { InstallOffer } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { useMay } from '~/shared/lib/role';

const POLL_MS = 500;
const ENDED = new Set(['succeeded', 'failed', 'cancelled', 'abandoned', 'stuck']);

async function install(project: string | undefined, offer: InstallOffer, onProgress: (text: string) => void): Promise<void> {
  const body = { engines: offer.builds.map((b) => b.id), hosts: offer.hosts };
  const follow = async (id: string): Promise<void> => {
    const operation = await ask(api.GET('/api/v1/operations/{id}', { params: { path: { id }, query: { project } } }));
    if (operation.status === 'succeeded') return undefined;
    if (ENDED.has(operation.status)) throw new Error(operation.error?.message ?? 'The install did not finish.');
    onProgress(`${operation.percent}% ${operation.sentence}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    return follow(id);
  };
  await follow((await askResult(api.POST('/api/v1/engine-builds', { params: { query: { project } }, body }))).id);
}

/** Installs what a refused request lacks. Plans on the page are then loaded again. */
export function InstallButton({ offer }: { offer: InstallOffer }) {
  const { project } = useParams({ strict: false });
  const client = useQueryClient();
  const [progress, setProgress] = useState('');
  const act = useMutation({ mutationFn: () => install(project, offer, setProgress), onSuccess: () => client.invalidateQueries() });
  const download = offer.builds.reduce((sum, b) => sum + b.download_bytes, 0);
  if (!useMay('admin')) return <Text size="sm">An admin of this project can install it.</Text>;
  if (act.isSuccess) return <Text size="sm">Installed. You can continue now.</Text>;
  return (
    <Group gap="sm" mt="xs">
      <Button variant="default" loading={act.isPending} onClick={() => act.mutate()}>
        Install {offer.builds.map((b) => `${b.title} ${b.version}`).join(', ')}
        {download > 0 ? ` (${engineBytes(download)})` : ''}
      </Button>
      <Text size="sm" role="status">
        {act.isPending ? progress : act.error?.message}
      </Text>
    </Group>
  );
}
