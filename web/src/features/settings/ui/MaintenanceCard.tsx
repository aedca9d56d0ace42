import { Card, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { entryOf } from '~/api/enums';
import type { Cluster } from '~/api/schema';
import { enginesQuery } from '~/features/clusters';
import { useDefaults } from '~/features/defaults';
import {
  savedWindow,
  timeZone,
  unsetWindow,
  useSetWindow,
  windowBody,
  WindowFields,
  windowLength,
  type WindowChoice,
} from '~/features/maintenance';
import { useDraft } from '~/shared/lib/draft';
import { useMay } from '~/shared/lib/role';
import { ActError } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import classes from './SettingsPage.module.css';

const TONES = { idle: 'idle', done: 'good', skipped: 'warn', failed: 'bad' } as const;

/** When Mainstay may update and restart the cluster, and what it did the last time. */
export function MaintenanceCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const engine = useQuery(enginesQuery(project)).data?.items.find((e) => e.name === c.engine);
  const defaults = useDefaults();
  const admin = useMay('admin');
  const [draft, setDraft] = useDraft<WindowChoice | undefined>('window', undefined);
  const set = useSetWindow(project, c.name);
  if (!engine || c.attached) return null;
  const canUpgrade = engine.capabilities.includes('auto_upgrade');
  const saved = c.maintenance_window
    ? savedWindow(c.maintenance_window)
    : unsetWindow(defaults.maintenance_window, timeZone(), canUpgrade);
  const choice = draft ?? saved;
  const same = JSON.stringify(windowBody(choice)) === JSON.stringify(windowBody(saved));
  const next = c.maintenance_window?.next_begins_at;
  const ends = c.maintenance_window?.next_ends_at;
  const last = c.last_maintenance;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Maintenance">
      <Stack gap="sm" align="flex-start">
        <h2 className={classes.title}>Maintenance</h2>
        <WindowFields
          value={choice}
          error={set.error}
          onChange={setDraft}
          canUpgrade={canUpgrade}
          isSingle={c.nodes.length === 1}
          disabled={!admin}
        />
        {next ? (
          <Sentence tone="idle">
            Next window: <Time at={next} /> in your time zone ({timeZone()})
            {ends ? `, ${windowLength(next, ends)} long` : null}
          </Sentence>
        ) : null}
        {last ? (
          <Sentence tone={entryOf(TONES, last.result) ?? 'unknown'}>
            Last window: <Time at={last.at} />. <Message text={last.sentence} />
          </Sentence>
        ) : null}
        <Sentence tone={c.end_of_life ? 'idle' : 'unknown'}>
          End of life of version {c.version}: {c.end_of_life ?? 'unknown'}
        </Sentence>
        <ActError error={set.error} />
        <ActButton
          needs="admin"
          blocked={same && 'Change the window or its options first.'}
          loading={set.isPending}
          onClick={() => set.mutate(windowBody(choice), { onSuccess: () => setDraft(undefined) })}
        >
          Save maintenance
        </ActButton>
      </Stack>
    </Card>
  );
}
