import type { ReactNode } from 'react';
import { Button, Tooltip, type ButtonProps } from '@mantine/core';
import { useConnection } from '~/api/connection';
import type { Role } from '~/api/schema';
import { useMay, useStanding } from '~/shared/lib/role';

/** Renders `children` if the user has at least the role `needs`, and else `otherwise`. */
export function RoleGate({
  needs,
  children,
  otherwise = null,
}: {
  needs: Role;
  children: ReactNode;
  otherwise?: ReactNode;
}) {
  return useMay(needs) ? children : otherwise;
}

const OFFLINE = 'Not connected';

/** Returns the reason to show for a disabled action while the server is unreachable, and otherwise `undefined`. */
export const useOffline = (): string | undefined =>
  useConnection().link === 'offline' ? OFFLINE : undefined;

/** Returns why the user cannot act now, or `undefined`. `state` is the reason, if any, why the state of the object forbids the action. */
export function useBlocked(needs: Role, state?: string | false): string | undefined {
  const may = useMay(needs);
  const { role } = useStanding();
  const { link } = useConnection();
  if (link === 'offline') return OFFLINE;
  if (!may) return `Requires the ${needs} role. Your role is ${role}.`;
  return state || undefined;
}

interface Props extends ButtonProps {
  /** The lowest role that may use the button. Every role is blocked while the server is unreachable. */
  needs?: Role;
  /** The reason why the state of the object forbids the action. It is shown in the tooltip. */
  blocked?: string | false;
  onClick?: () => void;
  children: ReactNode;
  type?: 'button' | 'submit';
  'aria-label'?: string;
}

/** A button for an action. While the action is blocked, the button stays visible and focusable, and a tooltip gives the reason. */
export function ActButton({
  needs = 'viewer',
  blocked,
  onClick,
  children,
  type = 'button',
  ...props
}: Props) {
  const why = useBlocked(needs, blocked);
  const button = (
    <Button
      {...props}
      type={why ? 'button' : type}
      data-disabled={why ? true : undefined}
      aria-disabled={why ? true : undefined}
      onClick={why ? undefined : onClick}
    >
      {children}
      {why ? <span className="ms-visually-hidden"> ({why})</span> : null}
    </Button>
  );
  return why ? <Tooltip label={why}>{button}</Tooltip> : button;
}
