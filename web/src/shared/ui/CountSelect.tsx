import { NativeSelect } from '@mantine/core';

interface Props {
  label: string;
  description?: string;
  /** 0 is shown as "None". */
  min: 0 | 1;
  max: number;
  value: number;
  onChange: (value: number) => void;
}

/** A small number. Unlike a typed one, it is never empty or out of range. */
export function CountSelect({ min, max, onChange, ...props }: Props) {
  const data = Array.from({ length: max + 1 }, (_, n) => ({
    value: String(n),
    label: n === 0 ? 'None' : String(n),
  })).slice(min);
  return (
    <NativeSelect
      {...props}
      data={data}
      onChange={(event) => onChange(Number(event.currentTarget.value))}
      styles={{ wrapper: { maxWidth: 160 } }}
    />
  );
}
