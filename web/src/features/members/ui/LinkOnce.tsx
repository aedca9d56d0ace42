import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';

interface Props {
  title: string;
  /** The person for whom the link is meant. */
  to: string;
  /** Completes the sentence "anyone who opens it …", such as "can set the password". */
  does: string;
  link: { url: string; expires_at?: string | null };
  onClose: () => void;
}

/** A link that works once and is shown once. */
export function LinkOnce({ title, to, does, link, onClose }: Props) {
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={title}
      action="I have copied it"
      onConfirm={onClose}
      result
    >
      <Sentence tone="warn">
        Copy the link now; it is not shown again. Send it only to {to}: anyone who opens it {does}.
      </Sentence>
      <CopyField value={link.url} what="the link" />
      {link.expires_at ? (
        <p style={{ margin: 0 }}>
          The link can be used once and expires <Time at={link.expires_at} />.
        </p>
      ) : null}
    </ConfirmDialog>
  );
}
