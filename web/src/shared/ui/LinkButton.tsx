import type { ReactNode } from 'react';
import { Button, type ButtonProps } from '@mantine/core';
import { Link } from '@tanstack/react-router';

/** Looks like a button, is a link: it only goes somewhere. */
export function LinkButton({
  to,
  search,
  children,
  ...props
}: ButtonProps & { to: string; search?: Record<string, string | true>; children: ReactNode }) {
  return (
    <Button
      variant="default"
      {...props}
      renderRoot={(root) => <Link to={to} search={search as never} {...root} />}
    >
      {children}
    </Button>
  );
}
