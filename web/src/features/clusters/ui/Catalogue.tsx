import { useRef } from 'react';
import { Button, Group, Radio, Stack, TextInput, UnstyledButton } from '@mantine/core';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { useKeys } from '~/shared/lib/hotkeys';
import { EmptyState } from '~/shared/ui/EmptyState';
import type { CreateSearch } from '~/search';
import { canChoose, categoriesOf, categoryTitle, found } from '../catalogue';
import type { Choice } from '../create';
import { AbsentCard, EngineCard } from './EngineCard';
import type { Part } from './createParts';
import lists from './ClusterList.module.css';
import classes from './CreateWizard.module.css';

interface Props {
  engines: readonly EngineEntry[];
  plans: readonly SizePlan[];
  search: CreateSearch;
  /** Absent where nothing is installed. */
  choice: Choice | undefined;
  change: Part['change'];
}

/** What there is to run, and how to get what Mainstay cannot install. */
export function Catalogue({ engines, plans, search, choice, change }: Props) {
  const shown = found(engines, search);
  return (
    <Stack gap="md">
      <Filters engines={engines} search={search} change={change} first={shown.find(canChoose)} />
      {shown.length === 0 ? (
        <EmptyState
          action={
            <Button variant="default" onClick={() => change({ q: undefined, category: undefined })}>
              Clear filters
            </Button>
          }
        >
          No services match these filters.
        </EmptyState>
      ) : (
        <Radio.Group aria-label="Service" value={choice?.engine.name ?? ''} onChange={(engine) => change({ engine: String(engine), version: undefined })}>
          <div className={classes.services}>
            {shown.map((e) => (canChoose(e) ? <EngineCard key={e.name} engine={e} plans={plans} choice={choice} change={change} /> : <AbsentCard key={e.name} engine={e} />))}
          </div>
        </Radio.Group>
      )}
    </Stack>
  );
}

/** `first` is what the Enter key chooses. */
function Filters({ engines, search, change, first }: Pick<Props, 'engines' | 'search' | 'change'> & { first: EngineEntry | undefined }) {
  const input = useRef<HTMLInputElement>(null);
  useKeys({ f: () => input.current?.focus() });
  return (
    <Group gap="sm" className={lists.filters}>
      <TextInput
        ref={input}
        className={lists.text}
        aria-label="Search services"
        placeholder="Search services"
        value={search.q ?? ''}
        onChange={(event) => change({ q: event.currentTarget.value || undefined })}
        onKeyDown={(event) => {
          if (event.key === 'Enter' && first) change({ engine: first.name, version: undefined });
        }}
      />
      <Group gap="xs" role="group" aria-label="Category">
        {[undefined, ...categoriesOf(engines)].map((category) => (
          <UnstyledButton key={category ?? ''} className={lists.chip} aria-pressed={search.category === category} onClick={() => change({ category })}>
            {category ? categoryTitle(category) : 'All'}
          </UnstyledButton>
        ))}
      </Group>
    </Group>
  );
}
