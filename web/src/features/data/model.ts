import type { Sort } from '~/shared/ui/table';

export const OPERATORS = ['=', '!=', '<', '<=', '>', '>=', 'contains', 'is null', 'is not null'];

export interface Condition {
  column: string;
  operator: string;
  value: string;
}

export const takesValue = (operator: string): boolean => !operator.endsWith('null');

const quoted = (text: string, quote: string) =>
  quote + text.replaceAll(quote, quote + quote) + quote;

export const conditionText = ({ column, operator, value }: Condition): string =>
  `${column} ${operator}${takesValue(operator) ? ` ${quoted(value, "'")}` : ''}`;

/** Returns the API's `filter` and `sort`. Names and values are always quoted, so none is read as a keyword. */
export function selection(
  conditions: readonly Condition[],
  sort?: Sort,
): { filter?: string; sort?: string } {
  return {
    filter:
      conditions
        .map((condition) => conditionText({ ...condition, column: quoted(condition.column, '"') }))
        .join(' and ') || undefined,
    sort: sort && `${quoted(sort.by, '"')} ${sort.down ? 'desc' : 'asc'}`,
  };
}
