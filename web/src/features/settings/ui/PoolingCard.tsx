import { Box, Card, NumberInput, Radio, Stack } from '@mantine/core';
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query';
import { api, readBody } from '~/api/client';
import type { Cluster, Operation, PoolMode, SetPooling } from '~/api/schema';
import { enginesQuery } from '~/features/clusters';
import { trackOperation } from '~/features/operations';
import { useDefaults } from '~/features/defaults';
import { useDraft } from '~/shared/lib/draft';
import { useMay } from '~/shared/lib/role';
import { CopyField } from '~/shared/ui/CopyField';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import classes from './SettingsPage.module.css';

type Mode = PoolMode | 'off';

const MODES: { value: Mode; label: string; description: string }[] = [
  { value: 'off', label: 'Off', description: 'The pooled port is closed.' },
  {
    value: 'transaction',
    label: 'Transaction',
    description:
      'Clients share server connections between transactions. SET, LISTEN and temporary tables do not last.',
  },
  {
    value: 'session',
    label: 'Session',
    description: 'A client keeps its server connection until it disconnects.',
  },
];

/** Sets the mode and the size of connection pooling. It renders nothing for an engine without a pooler. */
export function PoolingCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const engine = useQuery(enginesQuery(project)).data?.items.find((e) => e.name === c.engine);
  const client = useQueryClient();
  const admin = useMay('admin');
  const defaults = useDefaults();
  // Holds only the edited fields; the others follow the saved state. A request without a mode turns pooling off.
  const [draft, setDraft] = useDraft<{ mode?: Mode; size?: number | string }>('pooling', {});
  const set = useMutation({
    mutationFn: (body: SetPooling) =>
      readBody(
        api.PUT('/api/v1/clusters/{id}/pooling', {
          params: { path: { id: c.name }, query: { project } },
          body,
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation as Operation),
  });
  if (!engine?.capabilities.includes('pooling')) return null;
  const saved = {
    mode: c.pooling?.mode ?? 'off',
    size: c.pooling?.size ?? defaults.pool_size,
  } as const;
  const { mode, size } = { ...saved, ...draft };
  const same = mode === saved.mode && (mode === 'off' || size === saved.size);
  const blocked = same
    ? 'Change the mode or the size first.'
    : mode !== 'off' && typeof size !== 'number' && 'Enter a pool size.';
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Connection pooling">
      <Stack gap="sm" align="flex-start">
        <h2 className={classes.title}>Connection pooling</h2>
        <Radio.Group
          label="Pool mode"
          description="Pooled connections use a second port, with the same users, TLS and allow-list."
          value={mode}
          onChange={(value) => setDraft({ ...draft, mode: value as Mode })}
        >
          <Stack gap="xs" mt="xs">
            {MODES.map((m) => (
              <Radio key={m.value} {...m} disabled={!admin} />
            ))}
          </Stack>
        </Radio.Group>
        {MODES.some((m) => m.value === saved.mode) ? null : (
          <Sentence tone="unknown">The current mode is {saved.mode}.</Sentence>
        )}
        {mode === 'off' ? null : (
          <NumberInput
            label="Pool size"
            description="Server connections for each user and database, on each host"
            min={1}
            max={1000}
            allowDecimal={false}
            hideControls
            disabled={!admin}
            value={size}
            error={errorAt(set.error, 'size')}
            onChange={(value) => setDraft({ ...draft, size: value })}
          />
        )}
        {c.pooling ? (
          <Box w="100%" maw={480}>
            <CopyField what="the pooled endpoint" value={c.pooling.endpoint.url} />
          </Box>
        ) : null}
        {c.pooling?.problem ? (
          <Sentence tone="warn">
            <Message text={c.pooling.problem} />
          </Sentence>
        ) : null}
        <ActError error={set.error} />
        <ActButton
          needs="admin"
          blocked={blocked}
          loading={set.isPending}
          onClick={() => set.mutate(mode === 'off' ? {} : { mode, size: Number(size) })}
        >
          Change pooling
        </ActButton>
      </Stack>
    </Card>
  );
}
