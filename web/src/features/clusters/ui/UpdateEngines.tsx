import { Button, Group, Stack, Text } from '@mantine/core';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { useState } from 'react';
import { api, readResult } from '~/api/client';
import { followOperation } from '~/shared/lib/followOperation';
import { useMay } from '~/shared/lib/role';
import { Message } from '~/shared/ui/Message';

async function update(
  project: string | undefined,
  engine: string,
  onProgress: (text: string) => void,
): Promise<string[]> {
  const begun = await readResult(
    api.POST('/api/v1/engine-updates', { params: { query: { project } }, body: { engine } }),
  );
  const output = await followOperation(project, begun.id, onProgress);
  return (output as { summary?: string[] } | null | undefined)?.summary ?? [];
}

/** Searches the channel for newer builds of an engine. No cluster is changed. */
export function UpdateEngines({ engine }: { engine: string }) {
  const { project } = useParams({ strict: false });
  const client = useQueryClient();
  const [progress, setProgress] = useState('');
  const act = useMutation({
    mutationFn: () => update(project, engine, setProgress),
    onSettled: () => client.invalidateQueries(),
  });
  if (!useMay('admin')) return null;
  const lines = act.isPending ? [progress] : act.error ? [act.error.message] : (act.data ?? []);
  return (
    <Stack gap={4}>
      <Group>
        <Button variant="default" size="xs" loading={act.isPending} onClick={() => act.mutate()}>
          Check for updates
        </Button>
      </Group>
      {lines.map((line) => (
        <Text key={line} size="sm" role={act.error ? 'alert' : 'status'}>
          <Message text={line} />
        </Text>
      ))}
    </Stack>
  );
}
