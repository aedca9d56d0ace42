import { useState } from 'react';
import { newIdempotencyKey } from '~/api/client';
import type { Member } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { usePasswordLink } from '../queries';
import { LinkOnce } from './LinkOnce';

/** Creates a link with which a member who forgot the password sets a new one. The link is shown only once. */
export function PasswordLinkDialog({
  member,
  onClose,
}: {
  member: Pick<Member, 'id' | 'name'>;
  onClose: () => void;
}) {
  const [key] = useState(newIdempotencyKey);
  const act = usePasswordLink();
  if (act.data)
    return (
      <LinkOnce
        title={`Password reset link for ${member.name}`}
        to={member.name}
        does="can set the password"
        link={act.data}
        onClose={onClose}
      />
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Reset the password of ${member.name}`}
      action="Create reset link"
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate({ key, user: member.id })}
    >
      <p style={{ margin: 0 }}>
        {member.name} can use the link to set a new password. The current password works until then.
        Setting the new password ends all of {member.name}’s sessions. It also unlinks a user from
        single sign-on, and then revokes that user’s API tokens.
      </p>
    </ConfirmDialog>
  );
}
