import { Button, Group, Stack } from '@mantine/core';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { Sentence } from '~/shared/ui/Sentence';
import type { CreateSearch } from '~/search';
import { canChoose, found } from '../catalogue';
import type { Choice } from '../create';
import { titlesOf } from '../model';
import { Catalogue } from './Catalogue';
import type { Part } from './createParts';
import classes from './CreateWizard.module.css';

interface Props {
  engines: readonly EngineEntry[];
  plans: readonly SizePlan[];
  search: CreateSearch;
  choice: Choice | undefined;
  change: Part['change'];
}

export function CreateService({ engines, plans, search, choice, change }: Props) {
  const isHidden = choice && !found(engines, search).some((e) => e.name === choice.engine.name);
  return (
    <Stack gap="lg">
      {choice ? null : <Sentence tone="idle">{engines.some(canChoose) ? 'Choose a service.' : 'No service is installed on this machine yet. Run the install command of the service that you want.'}</Sentence>}
      <Catalogue engines={engines} plans={plans} search={search} choice={choice} change={change} />
      {choice ? (
        <Group justify="flex-end" gap="sm" className={classes.buttons}>
          <span className={classes.dim}>{titlesOf([choice.engine])(choice.engine.name, isHidden ? undefined : choice.version)} is selected.</span>
          <Button onClick={() => change({ step: 2, engine: choice.engine.name }, false)}>Continue</Button>
        </Group>
      ) : null}
    </Stack>
  );
}
