import { useState } from 'react';
import { NativeSelect, TextInput } from '@mantine/core';
import { serverNow } from '~/shared/lib/now';
import { readPeriod, type Period } from '~/shared/lib/period';
import { inputValue, parse } from '~/shared/lib/time';

const MINUTE = 60_000;

/** Returns the initial custom period: from an hour ago until now. `Period<never>` is a period without a preset range. */
export const lastHour = (): Period<never> => ({
  range: undefined,
  since: new Date((Math.floor(serverNow() / MINUTE) - 60) * MINUTE).toISOString(),
  until: undefined,
});

/** Formats a timestamp for a `datetime-local` input, to the minute. */
function inputText(moment: string | undefined): string {
  const at = parse(moment);
  return at === undefined ? '' : inputValue(at).slice(0, 16);
}

/** The fields for the start and the end of a custom period, in the reader's time zone. Only a valid period is passed on. */
export function PeriodFields({
  period,
  onChange,
}: {
  period: Period;
  onChange: (period: Period<never>) => void;
}) {
  const [texts, setTexts] = useState({
    from: inputText(period.since),
    to: inputText(period.until),
  });
  const read = readPeriod(texts.from, texts.to, serverNow());
  const field = (name: 'from' | 'to', label: string) => (
    <TextInput
      type="datetime-local"
      label={label}
      value={texts[name]}
      error={'fault' in read && read.field === name ? read.fault : undefined}
      onChange={(event) => {
        const next = { ...texts, [name]: event.currentTarget.value };
        const found = readPeriod(next.from, next.to, serverNow());
        setTexts(next);
        if ('since' in found) onChange(found);
      }}
    />
  );
  return (
    <>
      {field('from', 'From')}
      {field('to', 'To (empty: now)')}
    </>
  );
}

const labels = {
  '15m': 'Last 15 minutes',
  '1h': 'Last hour',
  '24h': 'Last 24 hours',
  '7d': 'Last 7 days',
};

type Range = keyof typeof labels;

interface Props {
  period: Period<Range>;
  /** The label of an additional option for an unlimited period. */
  all?: string;
  onChange: (period: Period<Range>) => void;
}

/** A select with the preset periods, followed by the fields of a custom period if that is chosen. */
export function PeriodSelect({ period, all, onChange }: Props) {
  const data = [
    ...(all ? [{ value: '', label: all }] : []),
    ...Object.entries(labels).map(([value, label]) => ({ value, label })),
    { value: 'custom', label: 'Custom' },
  ];
  const choose = (value: string) =>
    onChange(
      value === 'custom'
        ? lastHour()
        : { range: (value as Range) || undefined, since: undefined, until: undefined },
    );
  return (
    <>
      <NativeSelect
        label="Period"
        data={data}
        value={period.since ? 'custom' : (period.range ?? '')}
        onChange={(event) => choose(event.currentTarget.value)}
      />
      {period.since ? <PeriodFields period={period} onChange={onChange} /> : null}
    </>
  );
}
