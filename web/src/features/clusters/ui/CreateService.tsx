import { Button, Group, Select, Stack } from '@mantine/core';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { Sentence } from '~/shared/ui/Sentence';
import type { CreateSearch } from '~/search';
import {
  advisoriesOf,
  canChoose,
  found,
  isAttached,
  versionChoice,
  versionsOf,
} from '../catalogue';
import type { Choice } from '../create';
import { titlesOf } from '../model';
import { Catalogue } from './Catalogue';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';

const RECOMMENDED = { value: 'recommended', label: 'Recommended' };

interface Props {
  engines: readonly EngineEntry[];
  plans: readonly SizePlan[];
  search: CreateSearch;
  choice: Choice | undefined;
  /** The version that the dry run has chosen. */
  plannedVersion?: string;
  change: Part['change'];
}

/** The first step of the create wizard: the engine and its version. */
export function CreateService({ engines, plans, search, choice, plannedVersion, change }: Props) {
  // Whether the search text or the category hides the chosen engine in the catalogue.
  const isHidden = !found(engines, search).some((e) => e.name === choice?.engine.name);
  return (
    <Stack gap="lg">
      {choice ? null : (
        <Sentence tone="idle">
          {engines.some(canChoose)
            ? 'Choose a service.'
            : 'No service is installed on this machine yet. Run the install command of the service that you want.'}
        </Sentence>
      )}
      <Catalogue engines={engines} plans={plans} search={search} choice={choice} change={change} />
      {choice ? (
        <Selection
          choice={choice}
          plannedVersion={plannedVersion}
          change={change}
          isHidden={isHidden}
        />
      ) : null}
    </Stack>
  );
}

/** The version and its known problems stay in view beside the button, however long the catalogue is. */
function Selection({
  choice: { engine: e, version },
  plannedVersion,
  change,
  isHidden,
}: Part & { plannedVersion?: string; isHidden: boolean }) {
  const versions = isAttached(e) ? [] : versionsOf(e);
  const shownVersion = plannedVersion ?? version;
  const advisories = shownVersion ? advisoriesOf(e, shownVersion) : [];
  // A link may ask for a series, such as 15, which the list does not have.
  const series = version && !versions.includes(version) ? [version] : [];
  const choices = [...series, ...versions].map((value) => ({
    value,
    label: versionChoice(e, value),
  }));
  return (
    <Stack gap="sm" className={classes.selection}>
      {advisories.length > 0 ? (
        <Sentence tone="warn">Known problems of this build: {advisories.join('; ')}.</Sentence>
      ) : null}
      <Group justify="flex-end" gap="sm">
        <span className={classes.dim}>
          {titlesOf([e])(e.name, isHidden ? undefined : shownVersion)} is selected.
        </span>
        <Group gap="sm" wrap="nowrap">
          {versions.length > 1 ? (
            <Select
              aria-label={`Version of ${e.title}`}
              w={250}
              rightSectionWidth={20}
              data={[RECOMMENDED, ...choices]}
              value={version ?? RECOMMENDED.value}
              allowDeselect={false}
              onChange={(next) =>
                change({
                  engine: e.name,
                  version: next && next !== RECOMMENDED.value ? next : undefined,
                })
              }
            />
          ) : null}
          <Button onClick={() => change({ step: 2, engine: e.name }, false)}>Continue</Button>
        </Group>
      </Group>
    </Stack>
  );
}
