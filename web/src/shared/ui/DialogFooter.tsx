import { useEffect, useRef, useState, type ReactNode } from 'react';
import { Button, Group, TextInput } from '@mantine/core';
import { count } from '~/shared/lib/bytes';
import { ActError } from './ErrorCard';
import { useIsShownAtField } from './FieldError';
import { errorText, hiddenError, revealErrors, showError } from './revealErrors';
import { Sentence } from './Sentence';
import classes from './DialogFooter.module.css';

interface Props {
  /** The name that has to be typed, and what was typed so far. */
  confirmation?: { name: string; text: string; onChange: (text: string) => void };
  error?: unknown;
  /** The buttons. */
  children: ReactNode;
}

/**
 * The sticky footer of a dialog, with its buttons and its error. It offers to scroll to warnings that are hidden below it, and repeats an
 * error of the form that is out of view.
 */
export function DialogFooter({ confirmation, error, children }: Props) {
  const footer = useRef<HTMLDivElement>(null);
  const [covered, setCovered] = useState(0);
  const [repeated, setRepeated] = useState<string>();
  const isShownAtField = useIsShownAtField(error);
  useEffect(() => {
    return revealErrors(footer.current);
  }, []);
  useEffect(() => {
    return watchDialog(footer.current, () => {
      const hidden = hiddenError(footer.current);
      setRepeated(hidden ? errorText(hidden) : undefined);
      setCovered(coveredWarnings(footer.current).length);
    });
  }, []);
  const showWarnings = () =>
    coveredWarnings(footer.current)[0]?.scrollIntoView({ block: 'center' });
  return (
    <div ref={footer} className={classes.footer}>
      {covered > 0 ? (
        <Button
          variant="default"
          size="compact-sm"
          className={classes.below}
          onClick={showWarnings}
        >
          Show {count(covered, 'warning')} below
        </Button>
      ) : null}
      {error && !isShownAtField ? (
        <div className={classes.error}>
          <ActError error={error} />
        </div>
      ) : repeated ? (
        <div className={classes.error}>
          <RepeatedError text={repeated} onShow={() => showError(hiddenError(footer.current))} />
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

/**
 * Repeats an error that is out of view. CSS draws the text from an attribute, so that screen readers and the browser's search find the
 * error only once.
 */
function RepeatedError({ text, onShow }: { text: string; onShow: () => void }) {
  const show = (
    <Button variant="default" size="compact-sm" onClick={onShow}>
      Go to error
    </Button>
  );
  return (
    <Sentence tone="bad" banner action={show}>
      <span className={classes.repeated} data-repeated={text} aria-hidden />
    </Sentence>
  );
}

const BODY = '.mantine-Modal-body';
const WARNINGS = 'div[data-tone="warn"], div[data-tone="bad"]';

/** Returns the warnings of the dialog that are at least partly behind or below the footer. Errors (alerts) are handled separately. */
function coveredWarnings(footer: HTMLElement | null): Element[] {
  if (!footer) return [];
  const fold = footer.getBoundingClientRect().top;
  const warnings = footer.closest(BODY)?.querySelectorAll(WARNINGS) ?? [];
  return [...warnings].filter(
    (warning) =>
      !footer.contains(warning) &&
      !warning.closest('[role="alert"]') &&
      warning.getBoundingClientRect().bottom > fold,
  );
}

/** Calls `measure` whenever the dialog scrolls or changes, until the returned function is called. */
function watchDialog(footer: HTMLElement | null, measure: () => void): (() => void) | undefined {
  const body = footer?.closest(BODY);
  const dialog = body?.closest('.mantine-Modal-content');
  if (!body || !dialog) return undefined;
  const sizes = new ResizeObserver(measure);
  sizes.observe(body);
  sizes.observe(dialog);
  const contents = new MutationObserver(measure);
  contents.observe(body, { childList: true, characterData: true, subtree: true });
  dialog.addEventListener('scroll', measure);
  return () => {
    sizes.disconnect();
    contents.disconnect();
    dialog.removeEventListener('scroll', measure);
  };
}
