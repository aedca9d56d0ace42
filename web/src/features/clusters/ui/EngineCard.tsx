import { Group, Radio, Select } from '@mantine/core';
import { IconFlask } from '@tabler/icons-react';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { asSentence } from '~/shared/lib/localTimes';
import { CopyField } from '~/shared/ui/CopyField';
import { Badge } from '~/shared/ui/StatusBadge';
import { isAttached, modesText, versionsOf, versionText } from '../catalogue';
import { planText, type Choice } from '../create';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';

interface Props {
  engine: EngineEntry;
  plans: readonly SizePlan[];
  choice: Choice | undefined;
  change: Part['change'];
}

const EXPERIMENTAL = <Badge look={{ word: 'Experimental', tone: 'warn', icon: IconFlask }} />;

const runsAs = (e: EngineEntry) => (isAttached(e) ? 'Runs without Mainstay, which only backs it up' : modesText(e.modes));

/** A service that can be chosen. */
export function EngineCard({ engine: e, plans, choice, change }: Props) {
  const on = choice?.engine.name === e.name;
  const versions = versionsOf(e);
  const purpose = `purpose-${e.name}`;
  return (
    <div className={classes.service} data-on={on || undefined}>
      <Radio.Card value={e.name} className={classes.card} aria-label={e.title} aria-describedby={purpose}>
        <Group wrap="nowrap" gap="sm">
          <Radio.Indicator />
          <span className={classes.title}>{e.title}</span>
        </Group>
      </Radio.Card>
      <p id={purpose} className={classes.dim}>
        {e.purpose}
      </p>
      {e.experimental ? <div>{EXPERIMENTAL}</div> : null}
      {e.experimental && on ? <p className={classes.dim}>{e.experimental}</p> : null}
      {isAttached(e) ? null : versions.length > 1 ? (
        <Select
          aria-label={`Version of ${e.title}`}
          size="xs"
          data={versions.map((value) => ({ value, label: versionText(e, value) }))}
          value={on ? choice.version : (versions[0] ?? null)}
          allowDeselect={false}
          onChange={(version) => change({ engine: e.name, version: version ?? undefined })}
        />
      ) : (
        <span className={classes.dim}>Version {versionText(e, versions[0] ?? '')}</span>
      )}
      <span className={classes.dim}>{runsAs(e)}</span>
      {isAttached(e) ? null : <Sizes of={e.title} plans={plans.filter((p) => !p.unavailable)} />}
    </div>
  );
}

function Sizes({ of, plans }: { of: string; plans: readonly SizePlan[] }) {
  if (plans.length === 0) return null;
  const priced = plans.some((p) => typeof p.price_per_month === 'number');
  return (
    <details>
      <summary>
        {priced ? 'Sizes and prices' : 'Sizes'}
        <span className="ms-visually-hidden"> of {of}</span>
      </summary>
      <ul className={classes.settings}>
        {plans.map((p) => (
          <li key={p.name}>{planText(p)}</li>
        ))}
      </ul>
    </details>
  );
}

/** One that the machine lacks: it cannot be chosen, and says how to install it. */
export function AbsentCard({ engine: e }: { engine: EngineEntry }) {
  return (
    <div className={classes.service} data-absent>
      <span className={classes.title}>{e.title}</span>
      <p className={classes.dim}>{e.purpose}</p>
      {e.experimental ? <div>{EXPERIMENTAL}</div> : null}
      <span className={classes.dim}>{runsAs(e)}</span>
      <span className={classes.dim}>Not installed on this machine. It appears here once installed:</span>
      {e.install_command ? (
        <CopyField command value={e.install_command} what={`command that installs ${e.title}`} />
      ) : (
        <p className={classes.dim}>{asSentence(e.install_hint)}</p>
      )}
    </div>
  );
}
