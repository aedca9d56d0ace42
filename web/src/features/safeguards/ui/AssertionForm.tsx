import { useState } from 'react';
import { Button, Group, NativeSelect, Stack, Textarea, TextInput } from '@mantine/core';
import type { Assertion } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { assertionFaults, expectOf, expectText, forms, type Form } from '../model';
import classes from './Safeguards.module.css';

interface Props {
  assertion?: Assertion;
  /** The names of the cluster's other assertions, which this one must not have. */
  others: readonly string[];
  onDone: (a: Assertion) => void;
  onCancel: () => void;
}

/** The form for one assertion of a restore test: its name, its query and the expected result. */
export function AssertionForm({ assertion, others, onDone, onCancel }: Props) {
  const [name, setName] = useDraft(`check-${assertion?.name ?? ''}-name`, assertion?.name ?? '');
  const [query, setQuery] = useDraft(
    `check-${assertion?.name ?? ''}-query`,
    assertion?.query ?? '',
  );
  const [expected, setExpected] = useDraft(`check-${assertion?.name ?? ''}-expected`, () =>
    expectOf(assertion?.expect ?? 'at least 1'),
  );
  const [tried, setTried] = useState(false);
  const made: Assertion = {
    name,
    query: query.trim(),
    expect: expectText(expected.form, expected.value),
  };
  const wrong = tried ? assertionFaults(made, others) : {};
  const done = () => {
    setTried(true);
    if (Object.keys(assertionFaults(made, others)).length === 0) onDone(made);
  };
  return (
    <div
      className={classes.form}
      role="group"
      aria-label={assertion ? `Check ${assertion.name}` : 'New check'}
    >
      <Stack gap="sm">
        <TextInput
          label="Name"
          placeholder="orders"
          value={name}
          onChange={(e) => setName(e.currentTarget.value)}
          error={wrong.name}
          autoComplete="off"
          spellCheck={false}
          maw={320}
          data-autofocus
        />
        <Textarea
          label="Query"
          placeholder="SELECT count(*) FROM orders"
          value={query}
          onChange={(e) => setQuery(e.currentTarget.value)}
          error={wrong.query}
          autosize
          minRows={2}
          maxRows={8}
          spellCheck={false}
          styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)' } }}
        />
        <Group gap="sm" align="flex-start" wrap="nowrap">
          <NativeSelect
            label="Result"
            data={forms.map(({ value, label }) => ({ value, label }))}
            value={expected.form}
            onChange={(e) => setExpected({ ...expected, form: e.currentTarget.value as Form })}
            w={200}
          />
          {expected.form === 'not empty' ? null : (
            <TextInput
              label="Expected"
              value={expected.value}
              onChange={(e) => setExpected({ ...expected, value: e.currentTarget.value })}
              error={wrong.expect}
              autoComplete="off"
              spellCheck={false}
              style={{ flex: 1 }}
            />
          )}
        </Group>
        <Group gap="sm" justify="flex-end">
          <Button variant="default" size="xs" onClick={onCancel}>
            Discard
          </Button>
          <Button variant="default" size="xs" onClick={done}>
            {assertion ? 'Update in the list' : 'Add to the list'}
          </Button>
        </Group>
      </Stack>
    </div>
  );
}
