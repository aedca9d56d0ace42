import { Button, Group, Stack, Text } from '@mantine/core';
import { IconCircleCheck, IconCircleX, IconAlertTriangle } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import type { Backup, BackupCopy, Check } from '~/api/schema';
import { useEngineTitle } from '~/features/clusters';
import { statusOf } from '~/shared/lib/failure';
import { duration } from '~/shared/lib/time';
import { Bytes } from '~/shared/ui/Bytes';
import { CopyField } from '~/shared/ui/CopyField';
import { Drawer } from '~/shared/ui/Drawer';
import { Duration } from '~/shared/ui/Duration';
import { Facts } from '~/shared/ui/Facts';
import { Loaded } from '~/shared/ui/Loaded';
import { Message, WithCommands } from '~/shared/ui/Message';
import { ActButton, RoleGate } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { StatusBadge } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import {
  addedBytes,
  kindOf,
  checkTitle,
  isGoing,
  isLetGo,
  stayOf,
  tookSeconds,
  unusable,
} from '../model';
import { backupQuery } from '../queries';
import { Kept } from './backupColumns';
import type { BackupAsk } from './BackupDialog';
import { ByHand } from './ByHand';
import { useIsAttached } from './useIsAttached';
import classes from './Backups.module.css';

interface Props {
  project: string;
  id?: string;
  onClose: () => void;
  onRestore: (b: Backup) => void;
  onAct: (ask: BackupAsk) => void;
}

/** The details of the backup `id`: its copies, checks and retention, and the commands that restore it without Mainstay. */
export function BackupDrawer({ id, onClose, ...rest }: Props) {
  return (
    <Drawer opened={id !== undefined} onClose={onClose} title="Backup" wide>
      {id ? <Inside id={id} {...rest} /> : null}
    </Drawer>
  );
}

function Inside({ project, id, onRestore, onAct }: Omit<Props, 'onClose' | 'id'> & { id: string }) {
  const query = useQuery(backupQuery(project, id));
  const attached = useIsAttached(project);
  return (
    <Loaded query={query} things="this backup">
      {(b) => (
        <Stack gap="lg">
          {b.error && !b.cancelled ? (
            <Sentence tone="bad" banner>
              <Message text={b.error} actions={b.error_actions} cluster={b.cluster} />
            </Sentence>
          ) : null}
          {isGoing(b) ? (
            <Sentence tone="warn" banner>
              This backup will be deleted <Time at={b.deleting_until} as="age" />. To cancel this,
              choose “Keep backup” in the backup’s menu.
            </Sentence>
          ) : null}
          {b.proof === 'suspicious' ? (
            <Sentence tone="warn" banner>
              This backup is suspicious, for example because it has much less data than the previous
              one. Older backups are kept until a restore test passes.
            </Sentence>
          ) : null}
          <About backup={b} />
          <Group gap="sm">
            <ActButton
              needs="operator"
              blocked={unusable(b)}
              onClick={() => (attached(b) ? onAct({ verb: 'steps', backup: b }) : onRestore(b))}
            >
              Restore…
            </ActButton>
            {attached(b) ? null : (
              <ActButton
                needs="operator"
                variant="default"
                blocked={unusable(b)}
                onClick={() => onAct({ verb: 'drill', backup: b })}
              >
                Test restore
              </ActButton>
            )}
            <ActButton
              needs="operator"
              variant="default"
              blocked={unusable(b)}
              onClick={() => onAct({ verb: 'verify', backup: b })}
            >
              Verify again
            </ActButton>
            {attached(b) ? null : (
              <RoleGate needs="admin">
                <ActButton
                  needs="admin"
                  variant="default"
                  blocked={unusable(b)}
                  onClick={() => onAct({ verb: 'browse', backup: b })}
                >
                  Browse this backup
                </ActButton>
              </RoleGate>
            )}
          </Group>
          <CopiesPart backup={b} onAct={onAct} />
          <ChecksPart backup={b} attached={attached(b)} />
          <ByHand project={project} backup={b} />
          <CopyField value={b.id} what="the backup ID" />
        </Stack>
      )}
    </Loaded>
  );
}

function About({ backup: b }: { backup: Backup }) {
  const engineTitle = useEngineTitle();
  return (
    <Facts
      facts={[
        ['Cluster', b.cluster],
        ['Taken', <Time key="t" at={b.created_at} />],
        [
          'Data as of',
          b.data_as_of ? (
            <Time key="d" at={b.data_as_of} />
          ) : (
            <Unknown key="d" why="The data has not been read yet" />
          ),
        ],
        ['Status', <StatusBadge key="s" noun="backup" status={statusOf(b)} />],
        ['Verification', <StatusBadge key="p" noun="proof" status={b.proof} />],
        ['Kind', kindOf(b)],
        ['Method', b.method],
        ['Engine', engineTitle(b.engine, b.engine_version)],
        ...(b.shards ? ([['Shards', b.shards]] as const) : []),
        ...(b.contents ? ([['Contains', b.contents]] as const) : []),
        ...(b.left_out ? ([['Left out', b.left_out]] as const) : []),
        [
          'Position',
          b.position ? <code key="o">{b.position}</code> : <Unknown key="o" why="Not recorded" />,
        ],
        ['Data', <Bytes key="d" value={b.data_bytes} none="No data was read" />],
        ['New data', <Bytes key="a" value={addedBytes(b)} none="Nothing was stored" />],
        [
          'Duration',
          <Duration key="k" seconds={tookSeconds(b)} none="The backup is still running" />,
        ],
        ['Expires', <Kept key="u" backup={b} />],
        ...(b.description ? ([['Description', b.description]] as const) : []),
      ]}
    />
  );
}

/** Says how long a copy is kept or why it was deleted, if its retention differs from that of its backup. */
function CopyStay({ copy, pinned }: { copy: BackupCopy; pinned: boolean }) {
  const stay = stayOf(copy);
  if (!stay) return null;
  return (
    <span className={classes.detail}>
      {stay.is === 'until' ? (
        <>
          kept in this storage until <Time at={stay.until} />
          {pinned ? ', and while the backup is pinned' : ''}
        </>
      ) : stay.is === 'going' ? (
        <>
          This copy has expired and is being removed.
          {stay.until ? (
            <>
              {' '}
              Until <Time at={stay.until} />, you can cancel this with “Keep copies” in the backup’s
              menu.
            </>
          ) : null}
        </>
      ) : (
        <Message text={stay.why} actions={copy.keep_reason_actions} />
      )}
    </span>
  );
}

function CopiesPart({ backup: b, onAct }: { backup: Backup; onAct: (ask: BackupAsk) => void }) {
  return (
    <section aria-label="Copies">
      <h3 className={classes.head}>Copies</h3>
      <ul className={classes.list}>
        {b.copies.map((c) => (
          <li key={c.storage} className={classes.item}>
            <div className={classes.grow}>
              <Text fw={500}>{c.storage}</Text>
              <span className={classes.detail}>
                {c.verified_at ? (
                  <>
                    verified <Time at={c.verified_at} />
                  </>
                ) : (
                  'not verified'
                )}
                , <Bytes value={c.added_bytes} none="nothing added" /> added
              </span>
              {b.status === 'deleting' ? null : <CopyStay copy={c} pinned={b.pinned} />}
              {c.error && !b.cancelled && !isLetGo(c) ? (
                <span className={classes.error}>
                  <Message text={c.error} actions={c.error_actions} />
                </span>
              ) : null}
            </div>
            <StatusBadge noun="copy" status={statusOf({ ...c, cancelled: b.cancelled })} />
          </li>
        ))}
      </ul>
      <RoleGate needs="operator">
        <Button
          variant="default"
          mt="sm"
          onClick={() => onAct({ verb: 'copy', backup: b })}
          disabled={unusable(b) !== undefined}
        >
          Add a copy
        </Button>
      </RoleGate>
    </section>
  );
}

function CheckRow({ check }: { check: Check }) {
  const Icon = check.ok ? IconCircleCheck : check.optional ? IconAlertTriangle : IconCircleX;
  const ink = check.ok ? 'good' : check.optional ? 'warn' : 'bad-text';
  return (
    <li className={classes.item}>
      <Icon
        size={16}
        stroke={1.75}
        role="img"
        aria-label={check.ok ? 'Passed' : 'Failed'}
        color={`var(--ms-${ink}-ink)`}
        style={{ flex: 'none', marginTop: 2 }}
      />
      <div className={classes.grow}>
        {checkTitle(check.name)}
        <span className={classes.detail}>
          <WithCommands text={check.detail} actions={check.actions} />
        </span>
      </div>
    </li>
  );
}

function ChecksPart({ backup: b, attached }: { backup: Backup; attached: boolean }) {
  return (
    <section aria-label="Checks">
      <h3 className={classes.head}>Checks</h3>
      {b.checks.length === 0 ? <Text c="dimmed">No checks have run yet.</Text> : null}
      <ul className={classes.list}>
        {b.checks.map((check) => (
          <CheckRow key={check.name + check.detail} check={check} />
        ))}
        <li className={classes.item}>
          <div className={classes.grow}>
            {b.drill ? (
              <Sentence tone={b.drill.ok ? 'good' : 'bad'}>
                Restore {b.drill.ok ? `tested in ${duration(b.drill.seconds)}` : 'test failed'},{' '}
                <Time at={b.drill.at} />
              </Sentence>
            ) : (
              <Sentence tone="idle">
                {attached
                  ? 'Restore tests are not available for attached clusters.'
                  : 'No test restore yet.'}
              </Sentence>
            )}
          </div>
        </li>
      </ul>
    </section>
  );
}
