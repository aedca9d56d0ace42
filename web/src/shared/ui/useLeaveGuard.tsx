import { Button, Group, Modal, Text } from '@mantine/core';
import { useBlocker } from '@tanstack/react-router';
import { count } from '~/shared/lib/bytes';

/** Asks before the user leaves a page with unsaved changes, whose number is `changed`. Returns the dialog, which the page must render. */
export const useLeaveGuard = (changed: number) =>
  useLeaveQuestion(() => changed > 0, `Leave without saving the ${count(changed, 'change')}?`);

export function useLeaveQuestion(isNeeded: () => boolean, question: string) {
  const { status, proceed, reset } = useBlocker({
    shouldBlockFn: ({ current, next }) => isNeeded() && current.pathname !== next.pathname,
    enableBeforeUnload: isNeeded,
    withResolver: true,
  });
  return (
    <Modal
      opened={status === 'blocked'}
      onClose={() => reset?.()}
      title="Leave this page"
      closeButtonProps={{ 'aria-label': 'Close' }}
    >
      <Text mb="md">{question}</Text>
      <Group justify="flex-end" gap="sm">
        <Button variant="default" onClick={() => reset?.()} data-autofocus>
          Stay
        </Button>
        <Button onClick={() => proceed?.()}>Leave</Button>
      </Group>
    </Modal>
  );
}
