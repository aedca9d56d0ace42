import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, PointInTime } from '~/api/schema';
import { useEngineTitle, enginesQuery, useHasKeys } from '~/features/clusters';
import { momentsQuery, windowOf } from '~/features/restores';
import { count } from '~/shared/lib/bytes';
import { useClock } from '~/shared/lib/clock';
import { asSentence } from '~/shared/lib/messages';
import { serverNow, useNow } from '~/shared/lib/now';
import { inWords } from '~/shared/lib/time';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { keepingTone } from '../model';
import { PointInTimeDialog } from './PointInTimeDialog';
import classes from './Safeguards.module.css';

/** Shows the state of a cluster's point-in-time recovery (PITR), with the button that enables or changes it. */
export function PointInTimeLine({ project, cluster }: { project: string; cluster: Cluster }) {
  const engineTitle = useEngineTitle();
  const query = useQuery(momentsQuery(project, cluster.name, 10_000));
  const { data: engines } = useQuery(enginesQuery(project));
  const [open, setOpen] = useState(false);
  const engine = engines?.items.find((e) => e.name === cluster.engine);
  // Until the engines are loaded, PITR counts as supported.
  const isSupported = engine === undefined || engine.capabilities.includes('point_in_time');
  const hasKeys = useHasKeys(project, cluster);
  const pitr = query.data;
  return (
    <section aria-label="Point-in-time recovery" className={classes.line}>
      <div className={classes.standing}>
        {!isSupported && !pitr?.on ? (
          <Sentence tone="idle">
            PITR is not available for {engineTitle(cluster.engine)}. You can restore its backups.
          </Sentence>
        ) : pitr ? (
          <PitrStatus kept={pitr} archive={hasKeys ? 'command archive' : 'WAL archive'} />
        ) : query.error ? (
          <Sentence tone="bad">
            <ErrorMessage error={query.error} />
          </Sentence>
        ) : null}
      </div>
      {pitr && (isSupported || pitr.on) ? (
        <ActButton
          needs="admin"
          variant="default"
          size="compact-sm"
          blocked={
            !pitr.on &&
            cluster.status !== 'running' &&
            'You can enable this while the cluster’s status is “Running”.'
          }
          onClick={() => setOpen(true)}
        >
          {pitr.on ? 'Change PITR…' : 'Enable PITR…'}
        </ActButton>
      ) : null}
      {open && pitr ? (
        <PointInTimeDialog
          project={project}
          cluster={cluster.name}
          kept={pitr}
          usual={cluster.storages ?? []}
          tag={pitr.tag}
          onStale={() => void query.refetch()}
          onClose={() => setOpen(false)}
        />
      ) : null}
    </section>
  );
}

interface StatusProps {
  kept: PointInTime;
  /** The name of what the engine replays. */
  archive: string;
}

/** Says whether PITR is on, and to which period the cluster can be restored. */
function PitrStatus({ kept: pitr, archive }: StatusProps) {
  useNow(10_000);
  const clock = useClock();
  const now = serverNow();
  const window = windowOf(pitr);
  const from = window ? inWords(window.from, now, clock) : '';
  const period =
    window && pitr.waiting ? `from ${from} to ${inWords(window.to, now, clock)}` : `since ${from}`;
  const retention = pitr.keep_days ? `, kept ${count(pitr.keep_days, 'day')}` : '';
  const gaps =
    window && window.gaps.length > 0 ? `, except ${count(window.gaps.length, 'gap')}` : '';
  return (
    <>
      <Sentence tone={keepingTone(pitr)}>
        {pitr.on
          ? `${window ? `PITR on: any second ${period}${gaps}` : 'PITR starting, available after the next backup'}${retention}`
          : window
            ? `PITR off. You can restore to any second from ${from} to ${inWords(window.to, now, clock)}${gaps}.`
            : 'PITR off. You can restore only to the time of a backup.'}
      </Sentence>
      {pitr.trouble ? (
        <Sentence tone="warn">
          <Message text={pitr.trouble} />
        </Sentence>
      ) : null}
      {pitr.on || pitr.breaks.length > 0 || gaps ? <Archive kept={pitr} archive={archive} /> : null}
    </>
  );
}

/** Lists how far each storage has the WAL, and the gaps and interruptions of the archive. It starts expanded if a storage has trouble. */
function Archive({ kept: pitr, archive }: StatusProps) {
  const clock = useClock();
  const say = (at: number) => inWords(at, serverNow(), clock);
  return (
    <details className={classes.archive} open={pitr.storages.some((s) => s.trouble)}>
      <summary>
        {archive.replace(/^./, (letter) => letter.toUpperCase())}
        {pitr.breaks.length > 0 ? `, ${count(pitr.breaks.length, 'interruption')}` : ''}
      </summary>
      <ul className={classes.places} aria-label={`Where the ${archive} is stored`}>
        {pitr.storages.map((s) => (
          <li key={s.storage}>
            <Sentence tone={s.trouble ? 'bad' : s.to ? 'good' : 'busy'}>
              {s.storage}:{' '}
              {s.to ? (
                <>
                  stored up to <Time at={s.to} as="seconds" />
                </>
              ) : (
                'nothing stored yet'
              )}
              {s.trouble ? `. ${asSentence(s.trouble)}` : ''}
            </Sentence>
          </li>
        ))}
        {pitr.on ? (
          <li>
            {pitr.replayed_to ? (
              <>
                Replay tested up to <Time at={pitr.replayed_to} as="seconds" />
              </>
            ) : (
              'Replay not tested yet'
            )}
          </li>
        ) : null}
        {windowOf(pitr)
          ?.gaps.toReversed()
          .map((gap) => (
            <li key={gap.from}>
              <Sentence tone="warn">
                Gap from {say(gap.from)} to {say(gap.to)}: you cannot restore to this period.
              </Sentence>
            </li>
          ))}
        {pitr.breaks.toReversed().map((b) => (
          <li key={b.at + b.sentence}>
            <Time at={b.at} />: <Message text={b.sentence} />
          </li>
        ))}
      </ul>
    </details>
  );
}
