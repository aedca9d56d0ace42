import type { ReactNode } from 'react';
import { Drawer as Base } from '@mantine/core';
import { useMediaQuery } from '@mantine/hooks';

interface Props {
  opened: boolean;
  onClose: () => void;
  title: ReactNode;
  children: ReactNode;
  wide?: boolean;
}

/** A panel that opens from the right, and has the full width on a phone. It does not change the URL; a caller does that if needed. */
export function Drawer({ opened, onClose, title, children, wide }: Props) {
  const small = useMediaQuery('(max-width: 767px)') ?? false;
  return (
    <Base
      opened={opened}
      onClose={onClose}
      title={title}
      position="right"
      size={small ? '100%' : wide ? 720 : 520}
      transitionProps={{ duration: 180 }}
      closeButtonProps={{ 'aria-label': 'Close' }}
      overlayProps={{ backgroundOpacity: 0.3 }}
    >
      {children}
    </Base>
  );
}
