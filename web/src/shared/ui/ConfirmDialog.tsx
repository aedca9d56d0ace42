import { useState, type FormEvent, type ReactNode } from 'react';
import { Button, Modal, Stack } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useConnection } from '~/api/connection';
import { AllowDataLoss } from './AllowDataLoss';
import { DialogFooter } from './DialogFooter';
import { LeaveDialog } from './leave';
import { Sentence } from './Sentence';

interface Props {
  opened: boolean;
  onClose: () => void;
  /** The verb and the name of the object, such as "Delete orders-db". */
  title: string;
  /** The fields of the form, or a text that says what is lost and what can be undone. */
  children: ReactNode;
  /** The label of the confirming button, such as "Delete cluster". */
  action: string;
  /** Replaces Cancel where the action itself cancels something. */
  dismiss?: string;
  /** A name that the user must type before the button is enabled. It is for actions that lose something. */
  typed?: string;
  danger?: boolean;
  busy?: boolean;
  error?: unknown;
  /** Disables the button and is its tooltip. A reason that is not obvious from the form also belongs in the dialog's text. */
  blocked?: string;
  onConfirm: () => void;
  size?: number;
  /** The button that has the focus at first. The default is Cancel, or the action if `result` is set. */
  focus?: 'cancel' | 'action';
  /** The dialog shows a result: it has no Cancel button, and works offline. */
  result?: boolean;
}

/** Marks a dangerous confirmation as an alert dialog. Mantine has no prop for the role, so it is set through a ref. */
const markAsAlert = (dialog: HTMLElement | null) => {
  dialog?.setAttribute('role', 'alertdialog');
};

/** The standard modal dialog: a form with a Cancel button and a confirming button. */
export function ConfirmDialog(props: Props) {
  const { opened, onClose, title, busy, size = 520 } = props;
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  // The dialog cannot be closed during a request, or the user would not see its answer.
  const close = () => {
    if (!busy) onClose();
  };
  return (
    <Modal.Root
      opened={opened}
      onClose={close}
      size={size}
      centered
      fullScreen={small}
      transitionProps={{ duration: 120 }}
      closeOnClickOutside={false}
    >
      <Modal.Overlay backgroundOpacity={0.4} />
      <Modal.Content
        ref={props.danger || props.typed !== undefined ? markAsAlert : undefined}
        data-modal-content
      >
        <Modal.Header role="none">
          <Modal.Title>{title}</Modal.Title>
        </Modal.Header>
        <Modal.Body pt={0}>
          <LeaveDialog value={close}>
            {opened ? <DialogForm {...props} onClose={close} /> : null}
          </LeaveDialog>
        </Modal.Body>
      </Modal.Content>
    </Modal.Root>
  );
}

/** The form. It is mounted only while the dialog is open, so that the typed name is forgotten on closing. */
function DialogForm({
  onClose,
  children,
  action,
  dismiss = 'Cancel',
  typed,
  danger,
  busy,
  error,
  blocked,
  onConfirm,
  result,
  focus = result ? 'action' : 'cancel',
}: Props) {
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
        <AllowDataLoss />
        {offline ? (
          <Sentence tone="warn">Not connected to Mainstay. Changes cannot be sent.</Sentence>
        ) : null}
        <DialogFooter
          confirmation={
            typed === undefined || blocked ? undefined : { name: typed, text, onChange: setText }
          }
          error={error}
        >
          {result ? null : (
            <Button
              variant="default"
              onClick={onClose}
              disabled={busy}
              data-autofocus={focus === 'cancel' || undefined}
            >
              {dismiss}
            </Button>
          )}
          <Button
            type="submit"
            color={danger ? 'danger' : undefined}
            disabled={!ready}
            title={blocked}
            loading={busy}
            data-autofocus={focus === 'action' || undefined}
          >
            {action}
          </Button>
        </DialogFooter>
      </Stack>
    </form>
  );
}
