import type { FormEvent } from 'react';
import { Button, Group, NativeSelect, Stack, TextInput } from '@mantine/core';
import { IconX } from '@tabler/icons-react';
import { useDraft } from '~/shared/lib/draft';
import type { Sort } from '~/shared/ui/table';
import { conditionText, OPERATORS, takesValue, type Condition } from '../model';

interface Props {
  columns: string[];
  conditions: Condition[];
  sort?: Sort;
  onChange: (conditions: Condition[], sort?: Sort) => void;
}

/** A filter applies when it is submitted, since each request is a query on the primary and an entry in the audit log. */
export function RowFilters({ columns, conditions, sort, onChange }: Props) {
  const [draft, setDraft] = useDraft<Condition>(`row-filter-${columns.join()}`, {
    column: columns[0] ?? '',
    operator: '=',
    value: '',
  });
  const bind = (field: keyof Condition) => ({
    value: draft[field],
    onChange: (event: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [field]: event.currentTarget.value }),
  });
  const add = (event: FormEvent) => {
    event.preventDefault();
    onChange([...conditions, draft], sort);
    setDraft({ ...draft, value: '' });
  };
  return (
    <Stack gap="sm">
      <form onSubmit={add}>
        <Group gap="sm" align="flex-end">
          <NativeSelect label="Column" flex="1 1 160px" data={columns} {...bind('column')} />
          <NativeSelect label="Operator" w={130} data={OPERATORS} {...bind('operator')} />
          <TextInput
            label="Value"
            flex="1 1 160px"
            disabled={!takesValue(draft.operator)}
            autoComplete="off"
            autoCapitalize="off"
            spellCheck={false}
            {...bind('value')}
          />
          <Button type="submit" variant="default">
            Add filter
          </Button>
        </Group>
      </form>
      {conditions.length > 0 || sort ? (
        <Group gap="xs">
          {conditions.map((condition, at) => (
            <Applied
              key={at}
              text={conditionText(condition)}
              onRemove={() => onChange(conditions.toSpliced(at, 1), sort)}
            />
          ))}
          {sort ? (
            <Applied
              text={`Sorted by ${sort.by}, ${sort.down ? 'descending' : 'ascending'}`}
              onRemove={() => onChange(conditions)}
            />
          ) : null}
        </Group>
      ) : null}
    </Stack>
  );
}

function Applied({ text, onRemove }: { text: string; onRemove: () => void }) {
  return (
    <Button
      size="xs"
      variant="default"
      radius={999}
      maw="100%"
      bg="var(--ms-selected)"
      aria-label={`Remove: ${text}`}
      rightSection={<IconX size={14} aria-hidden />}
      onClick={onRemove}
    >
      {text}
    </Button>
  );
}
