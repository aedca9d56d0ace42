import { useCallback, useEffect, useRef } from 'react';
import { Modal, Stack, Text } from '@mantine/core';
import { useIsMutating, useQuery, useQueryClient } from '@tanstack/react-query';
import { setConnection, useConnection } from '~/api/connection';
import { reconnect } from '~/api/events';
import { onSessionChange } from '~/api/session';
import { meQuery, SignInForm } from '~/features/auth';
import { SsoInNewTab } from '~/features/sso';

/** The session ended, here or in another tab: the page stays behind, with all that was typed. */
export function SignInAgain() {
  const { signedOut } = useConnection();
  // Other requests can be refused before the response to a sign-out arrives.
  const isSigningOut = useIsMutating({ mutationKey: ['sign-out'] }) > 0;
  const client = useQueryClient();
  const { data: me } = useQuery(meQuery);
  const who = useRef(me?.id);
  // The page is reloaded for a different user, who must not see the previous user's input.
  useEffect(() => {
    who.current ??= me?.id;
    if (me && me.id !== who.current) location.reload();
  }, [me]);
  const resume = useCallback(() => {
    setConnection({ signedOut: false });
    reconnect();
    void client.invalidateQueries();
  }, [client]);
  useEffect(() => {
    return onSessionChange((what) =>
      what === 'out' ? setConnection({ signedOut: true }) : resume(),
    );
  }, [resume]);
  return (
    <Modal
      opened={signedOut && !isSigningOut}
      onClose={() => undefined}
      withCloseButton={false}
      closeOnEscape={false}
      closeOnClickOutside={false}
      title="Sign in again"
      zIndex={1000}
      data-modal-content
    >
      <Stack gap="md">
        <Text c="dimmed">
          Your session has ended. Sign in to continue. Your input on this page is kept. If you
          cannot sign in, ask an administrator.
        </Text>
        <SignInForm onDone={resume} />
        <SsoInNewTab />
      </Stack>
    </Modal>
  );
}
