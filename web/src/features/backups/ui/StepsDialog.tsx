import { useState, type ReactNode } from 'react';
import { Button, Group, Modal, Stack, Text } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import type { Backup } from '~/api/schema';
import { CopyField } from '~/shared/ui/CopyField';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Loaded } from '~/shared/ui/Loaded';
import { Time } from '~/shared/ui/Time';
import { asOf } from '../model';
import { stepsQuery } from '../queries';
import classes from './Backups.module.css';

export function StepsDialog({
  cluster,
  onClose,
  children,
}: {
  cluster: string;
  onClose: () => void;
  children: ReactNode;
}) {
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  return (
    <Modal
      opened
      onClose={onClose}
      title={`Restore ${cluster}`}
      size={760}
      fullScreen={small}
      closeOnClickOutside={false}
      closeButtonProps={{ 'aria-label': 'Close' }}
      data-modal-content
    >
      {children}
    </Modal>
  );
}

/** Mainstay does not run an attached cluster: a person restores it, one step at a time. */
export function RestoreSteps({
  project,
  backup,
  onDone,
}: {
  project: string;
  backup: Backup;
  onDone: () => void;
}) {
  const query = useQuery(stepsQuery(project, backup.id));
  const [at, setAt] = useState(0);
  return (
    <Loaded query={query} things="the restore steps">
      {({ steps }) => {
        const step = steps[at];
        const last = at >= steps.length - 1;
        return (
          <Stack gap="md">
            <div aria-live="polite" aria-atomic>
              <Group justify="space-between" gap="sm" mb="sm">
                <Text size="sm" c="dimmed">
                  Step {at + 1} of {steps.length}
                </Text>
                <Text size="sm" c="dimmed">
                  Backup of <Time at={asOf(backup)} />
                </Text>
              </Group>
              <h3 className={classes.head}>{step?.title}</h3>
              <Text style={{ overflowWrap: 'anywhere' }}>
                {step?.text
                  .split('`')
                  .map((part, n) => (n % 2 ? <code key={n}>{part}</code> : part))}
              </Text>
            </div>
            {step?.commands.length ? (
              <CopyField
                key={at}
                value={step.commands.join('\n')}
                what="the commands"
                multiline
                wraps
              />
            ) : null}
            <DialogFooter>
              <Button
                variant="default"
                data-disabled={at === 0 || undefined}
                aria-disabled={at === 0}
                onClick={() => setAt(Math.max(0, at - 1))}
              >
                Back
              </Button>
              <Button onClick={last ? onDone : () => setAt(at + 1)}>
                {last ? 'Done' : 'Next'}
              </Button>
            </DialogFooter>
          </Stack>
        );
      }}
    </Loaded>
  );
}
