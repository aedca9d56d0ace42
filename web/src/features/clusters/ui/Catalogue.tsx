import { useRef } from 'react';
import { Button, Group, Radio, Stack, TextInput, UnstyledButton } from '@mantine/core';
import type { EngineEntry, SizePlan } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { useKeys } from '~/shared/lib/hotkeys';
import { EmptyState } from '~/shared/ui/EmptyState';
import type { CreateSearch } from '~/search';
import { canChoose, categoriesOf, categoryTitle, found } from '../catalogue';
import type { Choice } from '../create';
import { AbsentCard, EngineCard, EngineOptions } from './EngineCard';
import type { Part } from './createParts';
import lists from './ClusterList.module.css';
import classes from './CreateWizard.module.css';

interface Props {
  engines: readonly EngineEntry[];
  plans: readonly SizePlan[];
  search: CreateSearch;
  /** The chosen engine and its options. Absent if no engine can be chosen. */
  choice: Choice | undefined;
  change: Part['change'];
}

/** The engines to choose from in the create wizard, followed by those that must be installed first. */
export function Catalogue({ engines, plans, search, choice, change }: Props) {
  const shown = found(engines, search);
  const offered = shown.filter(canChoose);
  const absent = shown.filter((e) => !canChoose(e));
  return (
    <Stack gap="md">
      <Filters engines={engines} search={search} change={change} first={offered[0]} />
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
        <Radio.Group
          aria-label="Service"
          value={choice?.engine.name ?? ''}
          onChange={(engine) => change({ engine: String(engine), version: undefined })}
        >
          <div className={classes.services}>
            {offered.map((e) => (
              <EngineCard key={e.name} engine={e} on={e.name === choice?.engine.name} />
            ))}
          </div>
        </Radio.Group>
      )}
      {choice && offered.some((e) => e.name === choice.engine.name) ? (
        <EngineOptions key={choice.engine.name} plans={plans} choice={choice} change={change} />
      ) : null}
      {absent.length > 0 ? (
        <details className={classes.absent} open={offered.length === 0 || Boolean(search.q)}>
          <summary>
            {count(absent.length, 'service needs', 'services need')} to be installed first{' '}
            <span className={classes.dim}>({absent.map((e) => e.title).join(', ')})</span>
          </summary>
          <div className={classes.services}>
            {absent.map((e) => (
              <AbsentCard key={e.name} engine={e} />
            ))}
          </div>
        </details>
      ) : null}
    </Stack>
  );
}

/** The search field and the category buttons. The Enter key in the search field chooses the engine `first`. */
function Filters({
  engines,
  search,
  change,
  first,
}: Pick<Props, 'engines' | 'search' | 'change'> & { first: EngineEntry | undefined }) {
  const input = useRef<HTMLInputElement>(null);
  useKeys({ f: () => input.current?.focus() });
  return (
    <Group gap="sm" className={lists.filters}>
      <TextInput
        ref={input}
        className={lists.text}
        aria-label="Search services"
        placeholder="Search services"
        maxLength={200}
        value={search.q ?? ''}
        onChange={(event) => change({ q: event.currentTarget.value || undefined })}
        onKeyDown={(event) => {
          if (event.key === 'Enter' && first) change({ engine: first.name, version: undefined });
        }}
      />
      <Group gap="xs" role="group" aria-label="Category">
        {[undefined, ...categoriesOf(engines)].map((category) => (
          <UnstyledButton
            key={category ?? ''}
            className={lists.chip}
            aria-pressed={search.category === category}
            onClick={() => change({ category })}
          >
            {category ? categoryTitle(category) : 'All'}
          </UnstyledButton>
        ))}
      </Group>
    </Group>
  );
}
