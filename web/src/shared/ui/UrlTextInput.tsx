import type { Ref } from 'react';
import { TextInput, type TextInputProps } from '@mantine/core';
import { useUrlState } from '~/shared/lib/urlState';

interface Props extends Omit<TextInputProps, 'value' | 'onChange'> {
  ref?: Ref<HTMLInputElement>;
  value: string | undefined;
  /** Writes the text to the URL. An empty text is `undefined`. */
  onChange: (text: string | undefined) => void;
}

/** A text field for a parameter of the URL. The default of `maxLength` is the length above which `~/search` ignores a parameter. */
export function UrlTextInput({ value = '', onChange, maxLength = 200, ...rest }: Props) {
  const [text, setText] = useUrlState(value);
  return (
    <TextInput
      {...rest}
      maxLength={maxLength}
      value={text}
      onChange={({ currentTarget: input }) => {
        setText(input.value);
        onChange(input.value || undefined);
      }}
    />
  );
}
