import { useState } from 'react';
import { TextInput, type TextInputProps } from '@mantine/core';

export interface AmountProps extends Omit<TextInputProps, 'value' | 'onChange' | 'onBlur'> {
  /** A number, or the text if it could not be read. */
  value: number | string;
  onChange: (amount: number | string) => void;
}

interface Props extends AmountProps {
  read: (text: string) => number | string;
  format?: (amount: number) => string;
}

/** A number that may be typed with a unit. Once the field is left, it shows how the text was read. */
export function AmountInput({ value, onChange, read, format = String, ...rest }: Props) {
  const [typed, setTyped] = useState<string>();
  const change = (text: string) => {
    setTyped(text);
    onChange(read(text));
  };
  const shown = typed ?? (typeof value === 'number' ? format(value) : value);
  return (
    <TextInput
      {...rest}
      autoComplete="off"
      value={shown}
      onChange={(e) => change(e.currentTarget.value)}
      onBlur={() => setTyped(undefined)}
    />
  );
}
