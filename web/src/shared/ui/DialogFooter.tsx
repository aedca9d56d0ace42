import { useEffect, useRef, useState, type ReactNode } from 'react';
import { Button, Group, TextInput } from '@mantine/core';
import { count } from '~/shared/lib/bytes';
import { ActError } from './ErrorCard';
import { revealErrors } from './revealErrors';
import classes from './DialogFooter.module.css';

interface Props {
  /** The name that has to be typed, and what was typed so far. */
  confirmation?: { name: string; text: string; onChange: (text: string) => void };
  error?: unknown;
  /** The buttons. */
  children: ReactNode;
}

/** The end of a dialog, which stays in sight however long the dialog is. It points to the warnings that it covers, and scrolls to errors. */
export function DialogFooter({ confirmation, error, children }: Props) {
  const footer = useRef<HTMLDivElement>(null);
  const [covered, setCovered] = useState(0);
  useEffect(() => {
    return watchWarnings(footer.current, setCovered);
  }, []);
  useEffect(() => {
    return revealErrors(footer.current);
  }, []);
  const showWarnings = () => coveredWarnings(footer.current)[0]?.scrollIntoView({ block: 'center' });
  return (
    <div ref={footer} className={classes.footer}>
      {covered > 0 ? (
        <Button variant="default" size="compact-sm" className={classes.below} onClick={showWarnings}>
          Show {count(covered, 'warning')} below
        </Button>
      ) : null}
      {error ? (
        <div className={classes.error}>
          <ActError error={error} />
        </div>
      ) : null}
      <Group justify="flex-end" align="flex-end" gap="sm">
        {confirmation ? (
          <TextInput
            className={classes.typed}
            label={
              <>
                Type <strong className={classes.name}>{confirmation.name}</strong> to confirm
              </>
            }
            value={confirmation.text}
            onChange={(event) => confirmation.onChange(event.currentTarget.value)}
            onFocus={showWarnings}
            autoComplete="off"
            autoCapitalize="off"
            spellCheck={false}
          />
        ) : null}
        <Group justify="flex-end" gap="sm" data-actions>
          {children}
        </Group>
      </Group>
    </div>
  );
}

const BODY = '.mantine-Modal-body';
const WARNINGS = 'div[data-tone="warn"], div[data-tone="bad"], .mantine-InputWrapper-error';

function coveredWarnings(footer: HTMLElement | null): Element[] {
  if (!footer) return [];
  const fold = footer.getBoundingClientRect().top;
  const warnings = footer.closest(BODY)?.querySelectorAll(WARNINGS) ?? [];
  return [...warnings].filter((warning) => !footer.contains(warning) && warning.getBoundingClientRect().bottom > fold);
}

/** Reports the number of covered warnings whenever the dialog scrolls or changes, until the returned function is called. */
function watchWarnings(footer: HTMLElement | null, report: (covered: number) => void): (() => void) | undefined {
  const body = footer?.closest(BODY);
  const dialog = body?.closest('.mantine-Modal-content');
  if (!body || !dialog) return undefined;
  const measure = () => report(coveredWarnings(footer).length);
  const observer = new ResizeObserver(measure);
  observer.observe(body);
  observer.observe(dialog);
  dialog.addEventListener('scroll', measure);
  return () => {
    observer.disconnect();
    dialog.removeEventListener('scroll', measure);
  };
}
