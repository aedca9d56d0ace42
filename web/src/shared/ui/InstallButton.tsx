import { Button, Group, Text } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { useState } from 'react';
import { api, readResult } from '~/api/client';
import type { InstallOffer } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { followOperation } from '~/shared/lib/followOperation';
import { useMay } from '~/shared/lib/role';

async function install(
  project: string | undefined,
  offer: InstallOffer,
  onProgress: (text: string) => void,
): Promise<void> {
  const body = { engines: offer.builds.map((b) => b.id), hosts: offer.hosts };
  const begun = await readResult(
    api.POST('/api/v1/engine-builds', { params: { query: { project } }, body }),
  );
  await followOperation(project, begun.id, onProgress);
}

/** Installs what a refused request lacks. Plans on the page are then loaded again. */
export function InstallButton({ offer }: { offer: InstallOffer }) {
  const { project } = useParams({ strict: false });
  const client = useQueryClient();
  const [progress, setProgress] = useState('');
  const act = useMutation({
    mutationFn: () => install(project, offer, setProgress),
    onSuccess: () => client.invalidateQueries(),
  });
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
