import { Group } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { resyncBlocked } from '~/shared/lib/nodes';
import { ActButton } from '~/shared/ui/RoleGate';
import { mayStartEmpty, protection } from '../model';
import { useDialog } from './dialogContext';
import { Section } from './Section';

/** The "Danger zone" of a cluster: the buttons that resync, stop, start or delete it. Each button opens a dialog. */
export function CareCard({ cluster: c }: { project: string; cluster: Cluster }) {
  const open = useDialog();
  return (
    <Section title="Danger zone" order={6}>
      <Group gap="sm">
        {c.attached ? null : (
          <ActButton
            needs="admin"
            variant="default"
            blocked={resyncBlocked(c)}
            onClick={() => open({ what: 'resync' })}
          >
            Resync…
          </ActButton>
        )}
        {c.attached ? null : c.status === 'stopped' ? (
          <ActButton needs="operator" variant="default" onClick={() => open({ what: 'start' })}>
            Start
          </ActButton>
        ) : (
          <ActButton
            needs="admin"
            variant="default"
            blocked={protection(c)}
            onClick={() => open({ what: 'stop' })}
          >
            Stop…
          </ActButton>
        )}
        {mayStartEmpty(c) ? (
          <ActButton needs="admin" variant="default" onClick={() => open({ what: 'start-empty' })}>
            Start empty…
          </ActButton>
        ) : null}
        <ActButton
          needs="owner"
          variant="default"
          c={c.protected ? undefined : 'var(--ms-bad-text-ink)'}
          blocked={protection(c)}
          onClick={() => open({ what: 'delete' })}
        >
          Delete cluster…
        </ActButton>
      </Group>
    </Section>
  );
}
