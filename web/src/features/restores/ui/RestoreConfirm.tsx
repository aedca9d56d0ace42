import { useState, type FormEvent } from 'react';
import { Button } from '@mantine/core';
import { useConnection } from '~/api/connection';
import { AllowDataLoss } from '~/shared/ui/AllowDataLoss';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import type { Where } from '../model';

interface Props {
  /** Whether the plan that is shown belongs to the current choices. */
  planned: boolean;
  /** The cluster whose data is replaced; its name is typed. */
  target?: string;
  where: Where;
  sent: { isPending: boolean; error: unknown };
  onClose: () => void;
  onRestore: () => void;
}

const actions: Record<Where, string> = {
  new: 'Restore to a new cluster',
  this: 'Restore this cluster',
  other: 'Replace data and restore',
};

/** The button that runs the plan. The form has no box, so that its footer sticks to the whole dialog. */
export function RestoreConfirm({ planned, target, where, sent, onClose, onRestore }: Props) {
  const [text, setText] = useState('');
  const { link } = useConnection();
  const ready = planned && link !== 'offline' && (target === undefined || text.trim() === target);
  const submit = (event: FormEvent) => {
    event.preventDefault();
    if (ready && !sent.isPending) onRestore();
  };
  return (
    <form onSubmit={submit} style={{ display: 'contents' }}>
      <AllowDataLoss />
      <DialogFooter
        confirmation={
          target && (planned || text) ? { name: target, text, onChange: setText } : undefined
        }
        error={sent.error}
      >
        <Button variant="default" onClick={onClose} disabled={sent.isPending}>
          Cancel
        </Button>
        <Button
          type="submit"
          color={target ? 'danger' : undefined}
          disabled={!ready}
          loading={sent.isPending}
        >
          {actions[where]}
        </Button>
      </DialogFooter>
    </form>
  );
}
