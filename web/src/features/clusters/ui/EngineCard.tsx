import { Checkbox, Group, Radio, Stack } from '@mantine/core';
import { IconFlask } from '@tabler/icons-react';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { engineBytes } from '~/shared/lib/bytes';
import { CopyField } from '~/shared/ui/CopyField';
import { Message } from '~/shared/ui/Message';
import { Badge } from '~/shared/ui/StatusBadge';
import {
  isAttached,
  modesText,
  newestPostgisVersion,
  postgisBuild,
  versionText,
} from '../catalogue';
import { planText } from '../create';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';
import { EngineMark } from './EngineMark';
import { UpdateEngines } from './UpdateEngines';

const EXPERIMENTAL = <Badge look={{ word: 'Experimental', tone: 'warn', icon: IconFlask }} />;

const runsAs = (e: EngineEntry) =>
  isAttached(e) ? 'Runs without Mainstay, which only backs it up' : modesText(e);

function Name({ engine: e }: { engine: EngineEntry }) {
  return (
    <Group gap={8}>
      <EngineMark engine={e.name} />
      <span className={classes.title}>{e.title}</span>
      {e.experimental ? EXPERIMENTAL : null}
    </Group>
  );
}

/** The card of an engine that can be chosen in the create wizard. `on` says whether it is the chosen one. */
export function EngineCard({ engine: e, on }: { engine: EngineEntry; on: boolean }) {
  const purpose = `purpose-${e.name}`;
  return (
    <div className={classes.service} data-on={on || undefined}>
      <Radio.Card
        value={e.name}
        className={classes.card}
        aria-label={e.title}
        aria-describedby={purpose}
      >
        <Group gap="xs" justify="space-between" align="flex-start" wrap="nowrap">
          <Name engine={e} />
          <Radio.Indicator mt={4} />
        </Group>
        <span id={purpose} className={classes.dim}>
          {e.purpose}
        </span>
      </Radio.Card>
    </div>
  );
}

/** The options of the chosen service stand below the cards, so that no card moves when another is chosen. */
export function EngineOptions({ plans, choice, change }: Part & { plans: readonly SizePlan[] }) {
  const e = choice.engine;
  return (
    <section className={classes.service} aria-label={`Options of ${e.title}`}>
      <Group gap="sm">
        <Name engine={e} />
        <span className={classes.dim}>{runsAs(e)}</span>
      </Group>
      {e.experimental ? <p className={classes.dim}>{e.experimental}</p> : null}
      {isAttached(e) ? null : <Version choice={choice} change={change} />}
      {isAttached(e) ? null : <Sizes of={e.title} plans={plans.filter((p) => !p.unavailable)} />}
    </section>
  );
}

/** The chosen version, and the PostGIS option if there is such a build. Without a chosen version, PostGIS selects the newest that has it. */
function Version({ choice: { engine: e, version, postgis }, change }: Part) {
  const postgisVersion = version ?? newestPostgisVersion(e);
  const build = postgisVersion ? postgisBuild(e, postgisVersion) : undefined;
  return (
    <Group gap="md">
      <span className={classes.dim}>
        Version: {version ? versionText(e, version) : 'recommended by Mainstay'}
      </span>
      {build ? (
        <Checkbox
          label="With PostGIS"
          description={
            build.download_bytes > 0 ? `${engineBytes(build.download_bytes)} download` : undefined
          }
          checked={postgis}
          onChange={(event) =>
            change({
              engine: e.name,
              version: postgisVersion,
              postgis: event.currentTarget.checked || undefined,
            })
          }
        />
      ) : null}
      {e.builds?.length ? <UpdateEngines engine={e.name} /> : null}
    </Group>
  );
}

/** The available size plans. `of` is the engine's title, for screen readers. */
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

/** The card of an engine that is not installed. It cannot be chosen, and says how to install the engine. */
export function AbsentCard({ engine: e }: { engine: EngineEntry }) {
  return (
    <div className={classes.service} data-absent>
      <Name engine={e} />
      <p className={classes.dim}>{e.purpose}</p>
      <details className={classes.dim}>
        <summary>How to install {e.title}</summary>
        <Stack gap="xs" mt="xs">
          <span>Not installed on this machine. It can be chosen once it is installed:</span>
          {e.install_command ? (
            <CopyField
              command
              value={e.install_command}
              what={`command that installs ${e.title}`}
            />
          ) : (
            <span>
              <Message text={e.install_hint} />
            </span>
          )}
          <span>{runsAs(e)}</span>
        </Stack>
      </details>
    </div>
  );
}
