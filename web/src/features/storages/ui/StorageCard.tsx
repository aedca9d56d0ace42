import { Anchor, Card, Group, Progress, Stack, Text } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import { IconAlertTriangle, IconCircleCheck, IconCircleX } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import type { Check, Storage } from '~/api/schema';
import { bytes, count, engineBytes } from '~/shared/lib/bytes';
import { useMay } from '~/shared/lib/role';
import { LOCAL } from '~/shared/lib/storageList';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { ActError } from '~/shared/ui/ErrorCard';
import { WithCommands } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { loginFields } from '../login';
import {
  isHere,
  checkName,
  kindTitleOf,
  madeDirectory,
  mayBeOffsite,
  storedIn,
  storedText,
  wayOut,
  weaknesses,
} from '../model';
import { lastCheckQuery, storedQuery, useCheckStorage } from '../queries';
import { Traffic } from './Traffic';
import { UnusedBy } from './UseForAll';
import classes from './Storages.module.css';

/** The actions in a storage's card for which the page opens a dialog or a form. */
export type StorageAsk =
  'use' | 'use-for-all' | 'limits' | 'offsite' | 'login' | 'rekey' | 'repair' | 'remove' | 'retire';

const REKEYED =
  'The encryption key was changed. New backups go to the storage that replaced this one; existing backups stay here until they expire.';

interface Props {
  project: string;
  storage: Storage;
  /** Whether to warn if this storage is not off-site. If no storage is, the page shows one warning instead. */
  warn: boolean;
  /** Whether the page already offers the storage to the clusters, above the cards. */
  isOffered: boolean;
  onAsk: (what: StorageAsk) => void;
}

/** The card of a storage: its location, health, limits, space and traffic, and its actions. */
export function StorageCard({ project, storage: s, warn, isOffered, onAsk }: Props) {
  const check = useCheckStorage(project, s.name);
  const admin = useMay('admin');
  const owner = useMay('owner');
  const { data: space } = useQuery(lastCheckQuery(project, s.name));
  const blocked = s.as_of ? 'This storage is read-only.' : s.rekeyed ? REKEYED : undefined;
  const use: MenuItem = { label: 'Use for backups…', blocked, onClick: () => onAsk('use') };
  const ownerItems: MenuItem[] = [
    { label: 'Set limits…', onClick: () => onAsk('limits') },
    ...(mayBeOffsite(s)
      ? [
          {
            label: s.offsite ? 'Mark as not off-site…' : 'Mark as off-site…',
            onClick: () => onAsk('offsite'),
          },
        ]
      : []),
    ...(loginFields(s).length > 0
      ? [{ label: 'Change credentials…', onClick: () => onAsk('login') }]
      : []),
    { label: 'Change encryption key…', blocked, onClick: () => onAsk('rekey') },
    { label: 'Remove…', danger: true, divided: true, onClick: () => onAsk('remove') },
    ...(s.name === LOCAL
      ? []
      : [{ label: 'Retire…', danger: true, onClick: () => onAsk('retire') }]),
  ];
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label={`Storage ${s.name}`}>
      <Stack gap="sm">
        <div className={classes.head}>
          <h2 className={classes.title}>
            {s.name}{' '}
            <span className={classes.kind}>
              · {kindTitleOf(s.kind)}
              {s.offsite ? ' · off-site' : ''}
              {s.region ? ` · ${s.region}` : ''}
            </span>
          </h2>
          <ActButton
            needs="operator"
            variant="default"
            size="compact-sm"
            loading={check.isPending}
            onClick={() => check.mutate()}
            aria-label={`Check now, ${s.name}`}
          >
            Check now
          </ActButton>
          <ActButton
            needs="admin"
            variant="default"
            size="compact-sm"
            onClick={() => onAsk('repair')}
            aria-label={`Repair, ${s.name}`}
          >
            Repair…
          </ActButton>
          {admin ? (
            <RowMenu name={s.name} items={() => (owner ? [use, ...ownerItems] : [use])} />
          ) : null}
        </div>
        <span className={classes.where}>{s.location}</span>
        <Verdict storage={s} />
        {madeDirectory(s) ? (
          <Sentence tone="warn" banner>
            The directory did not exist and was created. Check that the path is correct and the disk
            is mounted. If not, remove this storage and add it again.
          </Sentence>
        ) : null}
        {isOffered ? null : (
          <UnusedBy project={project} storage={s.name} onUse={() => onAsk('use-for-all')} />
        )}
        <Limits storage={s} />
        {s.rekeyed ? <Sentence tone="unknown">{REKEYED}</Sentence> : null}
        {s.as_of ? (
          <Sentence tone="warn" banner>
            Read-only: shows the bucket as of <Time at={s.as_of} />. Before the old versions expire,
            run <code>mainstay storage undelete {s.name}</code>.
          </Sentence>
        ) : null}
        {isHere(s) && warn ? (
          <Sentence tone="warn">
            On the machine that runs Mainstay: if the machine is lost, these backups are lost too.
          </Sentence>
        ) : null}
        {space?.free_bytes !== null && space?.free_bytes !== undefined && space.total_bytes ? (
          <Space free={space.free_bytes} total={space.total_bytes} />
        ) : null}
        {/* The row `data` reports damaged or missing backups. While it exists, the number of stored backups is not shown. */}
        {s.last_check?.rows.some((row) => row.name === 'data') ? null : (
          <Stored project={project} storage={s.name} />
        )}
        <Traffic project={project} storage={s} />
        {s.last_check ? <CheckResults rows={s.last_check.rows} /> : null}
        <ActError error={check.error} />
      </Stack>
    </Card>
  );
}

/** Says whether the last health check passed, or names its first failure. */
function Verdict({ storage: s }: { storage: Storage }) {
  const { last_check: last } = s;
  if (!last) return <Sentence tone="unknown">Not checked yet.</Sentence>;
  const { failed } = weaknesses(last.rows);
  if (last.ok && failed.length === 0) {
    return (
      <Sentence tone="good">
        Healthy, checked <Time at={last.at} as="age" />
      </Sentence>
    );
  }
  return (
    <Sentence tone="bad" banner>
      {failed[0] ? (
        <WithCommands
          text={`${checkName(failed[0].name)}: ${failed[0].detail}`}
          actions={failed[0].actions}
        />
      ) : (
        'Unhealthy.'
      )}{' '}
      Checked <Time at={last.at} as="age" />.
    </Sentence>
  );
}

/** Says how many backups the storage holds, with a link to them. */
function Stored({ project, storage }: { project: string; storage: string }) {
  const { data } = useQuery(storedQuery(project));
  if (!data) return null;
  const stored = storedIn(storage, data.backups);
  return (
    <Text size="sm">
      {stored.backups > 0 ? (
        <Anchor
          size="sm"
          renderRoot={(props) => (
            <Link to="/p/$project/backups" params={{ project }} search={{ storage }} {...props} />
          )}
        >
          {storedText(stored, data.whole)}
        </Anchor>
      ) : (
        storedText(stored, data.whole)
      )}
    </Text>
  );
}

/** Shows the limits of bandwidth and concurrent backups, if any are set. */
function Limits({ storage: s }: { storage: Storage }) {
  const limits = [
    s.bandwidth ? `${bytes(s.bandwidth)}/s` : null,
    s.parallel ? `${count(s.parallel, 'backup')} at a time` : null,
  ].filter((t) => t !== null);
  return limits.length > 0 ? <Text size="sm">At most {limits.join(', ')}</Text> : null;
}

function Space({ free, total }: { free: number; total: number }) {
  const used = ((total - free) / total) * 100;
  return (
    <div>
      <Text size="sm">
        {engineBytes(free)} of {engineBytes(total)} free
      </Text>
      <Progress value={used} size={6} mt={4} aria-label={`${Math.round(used)} percent used`} />
    </div>
  );
}

/** Lists the results of the health check: failures, then warnings of optional checks, then the checks that passed. */
function CheckResults({ rows }: { rows: readonly Check[] }) {
  const { failed, lacks } = weaknesses(rows);
  const passed = rows.filter((r) => r.ok);
  return (
    <>
      <ul className={classes.doctor} aria-label="Failed checks">
        {[...failed, ...lacks].map((row) => (
          <Row key={row.name} row={row} />
        ))}
      </ul>
      <details open={failed.length > 0}>
        <summary>{count(passed.length, 'check')} passed</summary>
        <ul className={classes.doctor} aria-label="Checks that passed">
          {passed.map((row) => (
            <Row key={row.name + row.detail} row={row} />
          ))}
        </ul>
      </details>
    </>
  );
}

function Row({ row }: { row: Check }) {
  const advice = row.ok || row.optional ? undefined : wayOut(row);
  const Icon = row.ok ? IconCircleCheck : row.optional ? IconAlertTriangle : IconCircleX;
  const [ink, word] = row.ok
    ? ['good', 'Passed']
    : row.optional
      ? ['warn', 'Warning']
      : ['bad-text', 'Failed'];
  return (
    <li className={classes.check}>
      <Icon size={16} stroke={1.75} role="img" aria-label={word} color={`var(--ms-${ink}-ink)`} />
      <Group gap={4} style={{ minWidth: 0, flex: 1 }}>
        <span>
          {checkName(row.name)}{' '}
          <span className={classes.detail}>
            <WithCommands text={row.detail} actions={row.actions} />
          </span>
          {advice ? <span className={classes.way}>{advice}</span> : null}
        </span>
      </Group>
    </li>
  );
}
