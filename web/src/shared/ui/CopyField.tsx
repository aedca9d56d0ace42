import { useState, type ReactNode } from 'react';
import { ActionIcon, Tooltip } from '@mantine/core';
import { IconCheck, IconCopy } from '@tabler/icons-react';
import { say } from '~/shared/lib/announce';
import classes from './CopyField.module.css';

async function copy(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    return false;
  }
}

/** A button that copies `value`, or else the result of `load`, and announces whether that worked. `what` names the value in its label. */
export function CopyButton({
  value,
  what,
  load,
}: {
  value?: string;
  what: string;
  load?: () => Promise<string>;
}) {
  const [state, setState] = useState<'idle' | 'copied' | 'refused'>('idle');
  const run = async () => {
    const done = await copy(value ?? (await load?.()) ?? '');
    setState(done ? 'copied' : 'refused');
    say(done ? 'Copied' : 'The browser does not allow copying here. Select the text and copy it.');
    setTimeout(() => setState('idle'), 2000);
  };
  const label =
    state === 'copied'
      ? 'Copied'
      : state === 'refused'
        ? 'Not copied: select the text and copy it'
        : `Copy ${what}`;
  return (
    <Tooltip label={label}>
      <ActionIcon
        variant="subtle"
        color="gray"
        size={28}
        aria-label={`Copy ${what}`}
        onClick={() => void run()}
      >
        {state === 'copied' ? (
          <IconCheck size={16} stroke={1.75} />
        ) : (
          <IconCopy size={16} stroke={1.75} />
        )}
      </ActionIcon>
    </Tooltip>
  );
}

interface Props {
  value: string;
  what: string;
  /** Shown in place of the value, such as dots for a secret. */
  shown?: string;
  /** A command: the `$` in front is not copied. */
  command?: boolean;
  multiline?: boolean;
  /** Long lines of a `multiline` value break instead of scrolling. */
  wraps?: boolean;
  children?: ReactNode;
}

/** A read-only field in a monospace font with a copy button. A single line is selected when it gets the focus. */
export function CopyField({ value, what, shown, command, multiline, wraps, children }: Props) {
  return (
    <div className={classes.field} data-multiline={multiline || undefined}>
      {command ? (
        <span className={classes.prompt} aria-hidden>
          $
        </span>
      ) : null}
      {multiline ? (
        <pre
          className={classes.block}
          data-wraps={wraps || undefined}
          tabIndex={0}
          aria-label={what}
        >
          {shown ?? value}
        </pre>
      ) : (
        <input
          className={classes.input}
          readOnly
          value={shown ?? value}
          aria-label={what}
          title={shown ?? value}
          onFocus={(event) => event.currentTarget.select()}
        />
      )}
      <CopyButton value={value} what={what} />
      {children}
    </div>
  );
}
