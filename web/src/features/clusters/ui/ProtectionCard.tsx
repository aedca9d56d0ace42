import { Switch } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { withActions } from '~/shared/lib/messages';
import { ActError } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { useBlocked } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { usePatchCluster } from '../queries';
import { HostFailoverLine } from './HostFailoverLine';
import { Section } from './Section';
import classes from './Overview.module.css';

/**
 * Shows termination protection, failover, pending updates and the server's notes. A switch sends its change at once, and always shows the
 * server's state.
 */
export function ProtectionCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const patch = usePatchCluster(project, c.name);
  const blockedReason = useBlocked('admin');
  const switchRow = (
    label: string,
    key: 'protected' | 'auto_failover',
    on: boolean,
    text: string,
  ) => (
    <div className={classes.line}>
      <span className={classes.label}>{label}</span>
      <Switch
        aria-label={label}
        checked={on}
        disabled={blockedReason !== undefined}
        onChange={(event) => patch.mutate({ [key]: event.currentTarget.checked })}
        label={on ? 'On' : 'Off'}
        labelPosition="left"
      />
      <span className={classes.value}>{blockedReason ?? text}</span>
    </div>
  );
  return (
    <Section title="Protection" order={4}>
      {switchRow(
        'Termination protection',
        'protected',
        c.protected,
        c.protected
          ? 'The cluster cannot be stopped or deleted.'
          : 'The cluster can be stopped and deleted.',
      )}
      {c.failover?.configurable ? (
        switchRow('Automatic failover', 'auto_failover', c.auto_failover, c.failover.sentence)
      ) : (
        <div className={classes.line}>
          <Sentence tone="idle">{c.failover?.sentence}</Sentence>
        </div>
      )}
      <div className={classes.line}>
        <HostFailoverLine cluster={c} />
      </div>
      {/* The notes name each setting that waits for a restart. */}
      {(c.pending_updates ?? [])
        .filter((update) => update.kind !== 'restart')
        .map((update) => (
          <div key={update.kind} className={classes.line}>
            <Sentence tone="warn">
              <Message text={update.sentence} actions={update.actions} />
            </Sentence>
          </div>
        ))}
      {withActions(c.notes, c.note_messages).map((note) => (
        <div key={note.text} className={classes.line}>
          <Sentence tone="warn">
            <Message {...note} />
          </Sentence>
        </div>
      ))}
      <ActError error={patch.error} />
    </Section>
  );
}
