import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, PointInTime } from '~/api/schema';
import { useEngineTitle, enginesQuery } from '~/features/clusters';
import { inWords, momentsQuery, windowOf } from '~/features/restores';
import { count } from '~/shared/lib/bytes';
import { useClock } from '~/shared/lib/clock';
import { asSentence } from '~/shared/lib/messages';
import { serverNow, useNow } from '~/shared/lib/now';
import { sharedStorages } from '~/shared/lib/storageList';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { keepingTone } from '../model';
import { PointInTimeDialog } from './PointInTimeDialog';
import classes from './Safeguards.module.css';

/** Whether any moment can be restored to, and since when. */
export function PointInTimeLine({ project, cluster }: { project: string; cluster: Cluster }) {
  const engineTitle = useEngineTitle();
  const query = useQuery(momentsQuery(project, cluster.name, 10_000));
  const { data: engines } = useQuery(enginesQuery(project));
  const [open, setOpen] = useState(false);
  const engine = engines?.items.find((e) => e.name === cluster.engine);
  const can = engine === undefined || engine.capabilities.includes('point_in_time');
  const p = query.data;
  return (
    <section aria-label="Point-in-time recovery" className={classes.line}>
      <div className={classes.standing}>
        {!can && !p?.on ? (
          <Sentence tone="idle">PITR is not available for {engineTitle(cluster.engine)}. You can restore its backups.</Sentence>
        ) : p ? (
          <Standing kept={p} />
        ) : query.error ? (
          <Sentence tone="bad"><ErrorMessage error={query.error} /></Sentence>
        ) : null}
      </div>
      {p && (can || p.on) ? (
        <ActButton needs="admin" variant="default" size="compact-sm" blocked={!p.on && cluster.status !== 'running' && 'You can enable this while the cluster’s status is “Running”.'} onClick={() => setOpen(true)}>
          {p.on ? 'Change PITR…' : 'Enable PITR…'}
        </ActButton>
      ) : null}
      {open && p ? <PointInTimeDialog project={project} cluster={cluster.name} kept={p} usual={sharedStorages([cluster])} tag={p.tag} onStale={() => void query.refetch()} onClose={() => setOpen(false)} /> : null}
    </section>
  );
}

function Standing({ kept: p }: { kept: PointInTime }) {
  useNow(10_000);
  const clock = useClock();
  const now = serverNow();
  const window = windowOf(p);
  const from = window ? inWords(window.from, now, clock) : '';
  const gaps = window && window.gaps.length > 0 ? `, except ${count(window.gaps.length, 'gap')}` : '';
  return (
    <>
      <Sentence tone={keepingTone(p)}>
        {p.on
          ? `${window ? `PITR on: any second since ${from}${gaps}` : 'PITR starting, available after the next backup'}, kept ${count(p.keep_days ?? 7, 'day')}`
          : window
            ? `PITR off. You can restore to any second from ${from} to ${inWords(window.to, now, clock)}${gaps}.`
            : 'PITR off. You can restore only to the time of a backup.'}
      </Sentence>
      {p.trouble ? <Sentence tone="warn"><Message text={p.trouble} /></Sentence> : null}
      {p.on || p.breaks.length > 0 ? <Archive kept={p} /> : null}
    </>
  );
}

/** What each storage holds of the WAL, and where it has gaps: open where something is wrong. */
function Archive({ kept: p }: { kept: PointInTime }) {
  return (
    <details className={classes.archive} open={p.storages.some((s) => s.trouble)}>
      <summary>WAL archive{p.breaks.length > 0 ? `, ${count(p.breaks.length, 'interruption')}` : ''}</summary>
      <ul className={classes.places} aria-label="Where the WAL archive is stored">
        {p.storages.map((s) => (
          <li key={s.storage}>
            <Sentence tone={s.trouble ? 'bad' : s.to ? 'good' : 'busy'}>
              {s.storage}: {s.to ? <>stored up to <Time at={s.to} as="seconds" /></> : 'nothing stored yet'}
              {s.trouble ? `. ${asSentence(s.trouble)}` : ''}
            </Sentence>
          </li>
        ))}
        {p.breaks.toReversed().map((b) => (
          <li key={b.at + b.sentence}>
            <Time at={b.at} />: <Message text={b.sentence} />
          </li>
        ))}
      </ul>
    </details>
  );
}
