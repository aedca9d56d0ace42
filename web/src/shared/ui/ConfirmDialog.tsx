import { useState, type FormEvent, type ReactNode } from 'react';
import { Button, Modal, Stack } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useConnection } from '~/api/connection';
import { DialogFooter } from './DialogFooter';
import { LeaveDialog } from './leave';
import { Sentence } from './Sentence';

interface Props {
  opened: boolean;
  onClose: () => void;
  /** Verb and name. */
  title: string;
  /** What is lost, what stays, what can be undone, in numbers. */
  children: ReactNode;
  /** The verb again, with what it is done to. */
  action: string;
  /** Replaces Cancel where the action itself cancels something. */
  dismiss?: string;
  /** The name to type, where something is lost. */
  typed?: string;
  danger?: boolean;
  busy?: boolean;
  error?: unknown;
  /** Why it cannot be done: the tooltip of the disabled button. A reason that the form does not make plain also belongs in the dialog's text. */
  blocked?: string;
  onConfirm: () => void;
  size?: number;
  /** Where the focus starts: on Cancel where something is lost. */
  focus?: 'cancel' | 'action';
  /** It shows what was done: there is nothing to cancel. */
  result?: boolean;
}

/** Mantine lets nobody choose the role. A question about loss is an alert; a form is a dialog. */
const urgent = (dialog: HTMLElement | null) => {
  dialog?.setAttribute('role', 'alertdialog');
};

/** Says it, shows it, then asks; the button wakes when the name was typed. */
export function ConfirmDialog(props: Props) {
  const { opened, onClose, title, busy, size = 520 } = props;
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  // While the server has not answered, closing would leave nobody to hear it.
  const close = () => {
    if (!busy) onClose();
  };
  return (
    <Modal.Root opened={opened} onClose={close} size={size} centered fullScreen={small} transitionProps={{ duration: 120 }} closeOnClickOutside={false}>
      <Modal.Overlay backgroundOpacity={0.4} />
      <Modal.Content ref={props.danger || props.typed !== undefined ? urgent : undefined} data-modal-content>
        <Modal.Header role="none">
          <Modal.Title>{title}</Modal.Title>
        </Modal.Header>
        <Modal.Body pt={0}>
          <LeaveDialog value={close}>{opened ? <Inside {...props} onClose={close} /> : null}</LeaveDialog>
        </Modal.Body>
      </Modal.Content>
    </Modal.Root>
  );
}

function Inside({ onClose, children, action, dismiss = 'Cancel', typed, danger, busy, error, blocked, onConfirm, result, focus = result ? 'action' : 'cancel' }: Props) {
  const [text, setText] = useState('');
  const { link } = useConnection();
  const offline = link === 'offline' && !result;
  const ready = (typed === undefined || text.trim() === typed) && !blocked && !offline;
  const submit = (event: FormEvent) => {
    event.preventDefault();
    if (ready && !busy) onConfirm();
  };
  return (
    <form onSubmit={submit}>
      <Stack gap="md">
        {children}
        {offline ? <Sentence tone="warn">Not connected to Mainstay. Changes cannot be sent.</Sentence> : null}
        <DialogFooter confirmation={typed === undefined || blocked ? undefined : { name: typed, text, onChange: setText }} error={error}>
          {result ? null : (
            <Button variant="default" onClick={onClose} disabled={busy} data-autofocus={focus === 'cancel' || undefined}>
              {dismiss}
            </Button>
          )}
          <Button type="submit" color={danger ? 'danger' : undefined} disabled={!ready} title={blocked} loading={busy} data-autofocus={focus === 'action' || undefined}>
            {action}
          </Button>
        </DialogFooter>
      </Stack>
    </form>
  );
}
